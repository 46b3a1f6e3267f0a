package client

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
)

func TestEndpointsAsPeopleWriteThem(t *testing.T) {
	for _, c := range []struct{ given, want []string }{
		{[]string{"a:1", " b:2"}, []string{"a:1", "b:2"}},
		{[]string{"a:1, b:2,"}, []string{"a:1", "b:2"}},
		{[]string{"", "a:1\tb:2\r\n"}, []string{"a:1", "b:2"}},
		{[]string{"http://a:1", "HTTP://b:2/", "a:1/"}, []string{"a:1", "b:2"}},
		{[]string{"[fe80::1%eth0]:1", "http://[fe80::1%25eth0]:1/"}, []string{"[fe80::1%eth0]:1"}},
		{[]string{":7400"}, []string{":7400"}},
	} {
		if got, err := new(config).parseEndpoints(c.given); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%q: got %q, %v; want %q", c.given, got, err, c.want)
		}
	}
}

func TestBadEndpointsAreExplained(t *testing.T) {
	for given, want := range map[string]string{
		" , ":                  "none given",
		"https://a:1":          "TLS",
		"redis://a:1":          "unsupported scheme",
		"http://me:secret@a:1": "no user name or password",
		"http://a:1/v3/kv":     "no path",
		"n1=a:1":               "not an address",
		"a:1;b:2":              "commas",
		"a":                    "want host:port",
		"a:":                   "want host:port",
		"http://":              "want host:port",
		"::1:7400":             "brackets",
		"[a:b]:1":              "not an IPv6 address",
		"a:0":                  "1 to 65535",
		"a:65536":              "1 to 65535",
		"a:-1":                 "1 to 65535",
	} {
		_, err := new(config).parseEndpoints([]string{given})
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v, want %q", given, err, want)
		}
	}
}

func TestCustomDialerTakesAnyAddress(t *testing.T) {
	cfg := config{dialer: func(context.Context, string) (net.Conn, error) { return nil, net.ErrClosed }}
	if got, err := cfg.parseEndpoints([]string{"in-memory"}); err != nil || !slices.Equal(got, []string{"in-memory"}) {
		t.Errorf("got %q, %v", got, err)
	}
}
