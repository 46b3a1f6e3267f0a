package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
)

func configOf(env map[string]string) S3Config {
	return S3Config{LookupEnv: func(name string) (string, bool) { value, ok := env[name]; return value, ok }}
}

// startSeaweedFS runs an S3 server on loopback, and returns the variables by which it is reached.
func startSeaweedFS(t *testing.T) map[string]string {
	weed, err := exec.LookPath("weed")
	if err != nil || testing.Short() {
		t.Skip("needs SeaweedFS's weed on PATH, and takes seconds")
	}
	dir := t.TempDir()
	identities := filepath.Join(dir, "s3.json")
	check(t, os.WriteFile(identities, []byte(`{"identities": [{"name": "test", "actions": ["Admin"],
		"credentials": [{"accessKey": "access", "secretKey": "secret"}]}]}`), 0o600))
	args := []string{"server", "-s3", "-dir=" + dir, "-s3.config=" + identities, "-ip=127.0.0.1", "-ip.bind=127.0.0.1",
		"-master.telemetry=false", "-s3.port.iceberg=0", "-master.volumeSizeLimitMB=64", "-volume.max=32",
		"-volume.minFreeSpace=0", "-master.peers=none", "-filer.localSocket=filer.sock",
		"-s3.localSocket=s3.sock"}
	var listeners []net.Listener
	for _, service := range []string{"s3", "master", "volume", "filer"} {
		for _, flag := range []string{"port", "port.grpc"} {
			l := must(net.Listen("tcp", "127.0.0.1:0"))
			listeners = append(listeners, l)
			port := l.Addr().(*net.TCPAddr).Port
			args = append(args, fmt.Sprintf("-%s.%s=%d", service, flag, port))
			socket := fmt.Sprintf("/tmp/seaweedfs-%s-grpc-%d.sock", service, port) // no flag moves it
			t.Cleanup(func() { os.Remove(socket) })
		}
	}
	for _, l := range listeners {
		l.Close()
	}
	log := must(os.Create(filepath.Join(dir, "log")))
	defer log.Close()
	server := exec.CommandContext(t.Context(), weed, args...)
	server.Dir, server.Env, server.Stdout, server.Stderr = dir, []string{"HOME=" + dir, "TMPDIR=" + dir}, log, log
	check(t, server.Start())
	t.Cleanup(func() {
		if server.Wait(); t.Failed() {
			t.Logf("%s", must(os.ReadFile(log.Name())))
		}
	})
	return map[string]string{"AWS_ENDPOINT_URL": "http://" + listeners[0].Addr().String(),
		"AWS_ACCESS_KEY_ID": "access", "AWS_SECRET_ACCESS_KEY": "secret"}
}

func TestS3(t *testing.T) {
	env, ctx := startSeaweedFS(t), t.Context()
	target := must(Open("s3://backups/a b/ü/", configOf(env)))
	_, c := startCluster(t, 1, 0)
	fill(t, c, 50)
	put(t, c, "large", strings.Repeat("0123456789", chunkBytes/10+1))
	eventually(t, "the server stores files", func() bool {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		target.(*bucket).core.MakeBucket(ctx, "backups", minio.MakeBucketOptions{})
		return target.Put(ctx, "probe", []byte("x")) == nil
	})
	if _, err := target.Get(ctx, "nothing"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}

	first := must(Create(ctx, c, target, Options{}))
	f := follow(t, c, target, time.Hour, time.Hour)
	f.catchUp(t)
	put(t, c, "key1", "followed")
	f.stop()
	expectWhole(t, c, target, 2)

	second := must(Create(ctx, c, target, Options{}))
	eventually(t, "the first backup is pruned", func() bool {
		return len(must(Prune(ctx, target, second, time.Millisecond))) > 0
	})
	if left := must(target.List(ctx, first.ID)); len(left) > 0 {
		t.Errorf("pruning left %v", left)
	}
	expectWhole(t, c, target, 2)

	b := must(choose(t.Context(), target, second.ID, time.Time{}))
	flipped, missing := path.Join(b.ID, b.manifest.Files[0].Name), path.Join(b.ID, b.manifest.Files[1].Name)
	data := must(target.Get(ctx, flipped))
	data[len(data)/2]++
	check(t, errors.Join(target.Put(ctx, flipped, data), target.Delete(ctx, missing), b.Verify(ctx, func(int64) {})))
	for _, want := range []string{flipped + ": checksum mismatch", missing + " is missing"} {
		if !strings.Contains(fmt.Sprint(b.Err), "s3://backups/a b/ü/"+want) {
			t.Errorf("%v does not say %q", b.Err, want)
		}
	}

	if _, err := List(ctx, must(Open("s3://backups/a b", configOf(env)))); err != nil {
		t.Errorf("a prefix without backups: %v", err)
	}
	env["AWS_SECRET_ACCESS_KEY"] = "wrong"
	if _, err := List(ctx, target); !strings.Contains(fmt.Sprint(err), "SignatureDoesNotMatch") {
		t.Errorf("with a wrong key: %v", err)
	}
}

func TestS3Settings(t *testing.T) {
	var authorization atomic.Pointer[string]
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		authorization.Store(new(r.Header.Get("Authorization")))
	}))
	defer server.Close()
	home := directory(t.TempDir())
	check(t, home.Put(t.Context(), ".aws/config", []byte("[profile work]\nregion = north\nendpoint_url = "+server.URL+
		"\ns3 =\n  max_concurrent_requests = 1\n[profile sso]\nsso_role_name = r\ncredential_process = false\n")))
	check(t, home.Put(t.Context(), ".aws/credentials",
		[]byte("\ufeff[work]\r\naws_access_key_id = FILE\r\naws_secret_access_key = a#b\r\n")))
	type env = map[string]string
	for _, c := range []struct {
		location string
		env      env
		want     string // in the signature or the error
	}{
		{"s3://bucket", env{"AWS_PROFILE": "work"}, "=FILE/"},
		{"s3://bucket", env{"AWS_PROFILE": "work"}, "/north/s3/"},
		{"s3://bucket", env{"AWS_PROFILE": "work", "AWS_REGION": "south"}, "/south/s3/"},
		{"s3://bucket", env{"AWS_PROFILE": "work", "AWS_ACCESS_KEY_ID": "ENV\n", "AWS_SECRET_ACCESS_KEY": "s"},
			"=ENV/"},
		{"s3://bucket", env{"AWS_ACCESS_KEY_ID": "ENV", "AWS_SECRET_ACCESS_KEY": "s"}, "no S3 endpoint"},
		{"s3://bucket", env{"AWS_ENDPOINT_URL": server.URL}, "no S3 credentials"},
		{"s3://bucket", env{"AWS_ENDPOINT_URL": server.URL, "AWS_PROFILE": "sso"}, "no S3 credentials"},
		{"s3://bucket", env{"AWS_ENDPOINT_URL": server.URL + "/bucket"}, "and nothing more"},
		{"s3://", env{}, "expected s3://BUCKET/PREFIX"},
		{server.URL + "/bucket", env{}, "--s3-endpoint"},
	} {
		c.env["HOME"] = string(home)
		target, err := Open(c.location, configOf(c.env))
		got := fmt.Sprint(err)
		if err == nil {
			check(t, target.Put(t.Context(), "file", []byte("x")))
			got = *authorization.Load()
		} else if !errors.Is(err, ErrTarget) {
			t.Errorf("%v is no ErrTarget", err)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s with %v: got %s, want %s", c.location, c.env, got, c.want)
		}
	}
}

func TestS3ContactsOnlyItsEndpoint(t *testing.T) {
	var strays atomic.Int64
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { strays.Add(1) }))
	defer other.Close()
	endpoint := httptest.NewServer(http.RedirectHandler(other.URL, http.StatusTemporaryRedirect))
	defer endpoint.Close()
	target := must(Open("s3://bucket", configOf(map[string]string{"AWS_ENDPOINT_URL": endpoint.URL,
		"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "s"})))
	_, redirected := target.Get(t.Context(), "file")
	guard := oneHost{"localhost", other.Client().Transport}
	_, refused := guard.RoundTrip(must(http.NewRequest(http.MethodGet, other.URL, nil)))
	if redirected == nil || refused == nil || strays.Load() > 0 {
		t.Errorf("%d requests reached another server; errors: %v, %v", strays.Load(), redirected, refused)
	}
}
