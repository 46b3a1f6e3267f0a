package ostrakapb

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestDialPassesTheAddressUnchanged(t *testing.T) {
	for _, address := range []string{"db-1.example:7400", "[fe80::1%eth0]:7400", "[fe80::1%25]:7400", "[::1]:7400"} {
		conn, err := Dial(address, func(_ context.Context, got string) (net.Conn, error) {
			return nil, errors.New("dialed <" + got + ">")
		})
		if err != nil {
			t.Fatalf("%s: %v", address, err)
		}
		_, err = NewAdminClient(conn).Map(t.Context(), &MapRequest{})
		if err == nil || !strings.Contains(err.Error(), "dialed <"+address+">") {
			t.Errorf("%s: %v", address, err)
		}
		conn.Close()
	}
}

// net/http reads the proxy variables once per process, so the calls are made by a child process.
func TestDialNamesTheProxy(t *testing.T) {
	const child = "OSTRAKA_TEST_PROXY_HOST"
	host := os.Getenv(child)
	if host == "" {
		refusing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusForbidden)
		}))
		defer refusing.Close()
		host = refusing.Listener.Addr().String()
		cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = []string{child + "=" + host, "HTTPS_PROXY=http://alice:secret@" + host}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	conn, err := Dial("node.invalid:7400", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, unaryErr := NewAdminClient(conn).Map(t.Context(), &MapRequest{})
	_, streamErr := NewKVClient(conn).Pipeline(t.Context())
	for _, err := range []error{unaryErr, streamErr} {
		if err == nil {
			t.Fatal("a call passed a proxy that refuses all")
		}
		text := err.Error()
		if !strings.Contains(text, "proxy "+host+", which HTTPS_PROXY sets") || !strings.Contains(text, "403") {
			t.Errorf("the proxy or its answer is not named: %s", text)
		}
		if strings.Contains(text, "alice") || strings.Contains(text, "secret") {
			t.Errorf("credentials are shown: %s", text)
		}
	}
}
