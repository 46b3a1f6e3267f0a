package client

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"unicode"
)

// parseEndpoints turns endpoints as people write them into distinct addresses. An item may be a list, separated by
// commas or white space; empty items are ignored.
func (c *config) parseEndpoints(endpoints []string) ([]string, error) {
	var addresses []string
	isSeparator := func(r rune) bool { return r == ',' || unicode.IsSpace(r) }
	for _, endpoint := range strings.FieldsFunc(strings.Join(endpoints, ","), isSeparator) {
		address := c.stripURL(endpoint)
		if c.dialer == nil { // a custom dialer decides for itself what an address is
			if err := checkAddress(address); err != nil {
				return nil, &InvalidError{Field: "endpoints", Message: fmt.Sprintf("%.100q: %v", redact(endpoint), err)}
			}
		}
		if !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	if len(addresses) == 0 {
		return nil, fmt.Errorf("%w: %w", ErrNoEndpoint, &InvalidError{Field: "endpoints", Message: "none given"})
	}
	return addresses, c.checkLogin(addresses)
}

// stripURL removes "http://", with TLS also "https://", and a trailing slash.
func (c *config) stripURL(endpoint string) string {
	scheme, rest, ok := strings.Cut(endpoint, "://")
	if ok && (strings.EqualFold(scheme, "http") || c.tls != nil && strings.EqualFold(scheme, "https")) {
		endpoint = strings.Replace(rest, "%25", "%", 1) // a URL escapes the % of an IPv6 zone (RFC 6874)
	}
	return strings.TrimRight(endpoint, "/")
}

// checkAddress says what keeps address from being "host:port".
func checkAddress(address string) error {
	switch scheme, _, isURL := strings.Cut(address, "://"); {
	case isURL && strings.EqualFold(scheme, "https"):
		return errors.New("TLS needs the cluster's CA: give --certs-dir or --ca-cert, or in Go the option WithTLS")
	case isURL:
		return errors.New("unsupported scheme; write host:port or http://host:port")
	case strings.Contains(address, "@"):
		return errors.New("an endpoint takes no user name or password; write host:port")
	case strings.ContainsAny(address, "/?#"):
		return errors.New("an endpoint has no path or query; write host:port")
	case strings.ContainsAny(address, `=;"'`):
		return errors.New("not an address; write host:port, with commas between endpoints")
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil || port == "" {
		if strings.Count(address, ":") > 1 && !strings.HasPrefix(address, "[") {
			return errors.New("too many colons; write host:port, or an IPv6 address in brackets, as in [::1]:7400")
		}
		return errors.New("want host:port, as in 127.0.0.1:7400")
	}
	if _, err := netip.ParseAddr(host); err != nil && strings.Contains(host, ":") {
		return errors.New("not an IPv6 address")
	}
	if n, err := net.LookupPort("tcp", port); err != nil || n == 0 {
		return errors.New("the port must be a number from 1 to 65535")
	}
	return nil
}

// redact hides the credentials that an endpoint written as a URL may have.
func redact(endpoint string) string {
	if at := strings.LastIndexByte(endpoint, '@'); at >= 0 {
		return "***" + endpoint[at:]
	}
	return endpoint
}
