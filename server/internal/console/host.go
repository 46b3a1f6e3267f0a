package console

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// hostname returns the host of "host" or "host:port" in canonical form.
func hostname(authority string) string {
	return strings.ToLower(strings.TrimSuffix((&url.URL{Host: authority}).Hostname(), "."))
}

// knownHost is the defence against DNS rebinding, by which a web site gives its own name this node's address so that
// its scripts can read the console. That needs a name: an IP address is safe, and so are the names of this node.
func knownHost(authority string, own []string) bool {
	host := hostname(authority)
	if _, err := netip.ParseAddr(host); err == nil || host == "localhost" {
		return true
	}
	return host != "" && slices.ContainsFunc(own, func(name string) bool { return hostname(name) == host })
}

var proxyHeaders = []string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-Ip", "Via"}

// fromLoopback reports whether a request was made on this machine. A reverse proxy connects from loopback on behalf of
// anybody, and shows that by the host that it passes on or by a header of its own.
func fromLoopback(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	to, _ := netip.ParseAddr(hostname(r.Host))
	return err == nil && from.Addr().IsLoopback() && (to.IsLoopback() || hostname(r.Host) == "localhost") &&
		!slices.ContainsFunc(proxyHeaders, func(name string) bool { return len(r.Header[name]) > 0 })
}

// crossOrigin reports whether a browser has made a request for another origin's page. That page could not read the
// response, but the request would carry the user's client certificate, and cost the node.
func crossOrigin(r *http.Request) bool {
	if site := r.Header.Get("Sec-Fetch-Site"); site != "" {
		return site != "same-origin" && site != "none"
	}
	origin := r.Header.Get("Origin")
	_, authority, _ := strings.Cut(origin, "://")
	return origin != "" && authority != r.Host
}
