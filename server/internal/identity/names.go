package identity

import (
	"errors"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// ErrInvalid is wrapped by complaints about a node ID or an address. It is server.ErrConfig.
var ErrInvalid = errors.New("configuration")

var nodeIDPattern = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

// CheckNodeID returns an error that says what a node id may be, if id is not one.
func CheckNodeID(id string) error {
	if !nodeIDPattern.MatchString(id) {
		return fmt.Errorf("%w: node id %q: want 1 to 64 letters, digits, '.', '_' or '-'", ErrInvalid, id)
	}
	return nil
}

// zoneBytesMax bounds the name of a zone.
const zoneBytesMax = 256

// CheckZone accepts the name of a zone, which may be empty.
func CheckZone(zone string) error {
	if len(zone) > zoneBytesMax || !utf8.ValidString(zone) || strings.ContainsFunc(zone, unicode.IsControl) {
		return fmt.Errorf("%w: zone: want at most %d bytes of text, without control characters", ErrInvalid,
			zoneBytesMax)
	}
	return nil
}

// AddressBytesMax bounds a host:port; a host name has at most 253 bytes.
const AddressBytesMax = 256

// CheckAddress accepts a host:port to listen on. field names it in the error.
func CheckAddress(field, address string) error {
	if len(address) > AddressBytesMax {
		return fmt.Errorf("%w: %s has %d bytes, the limit is %d", ErrInvalid, field, len(address), AddressBytesMax)
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil || port == "" {
		return fmt.Errorf("%w: %s %q: want host:port", ErrInvalid, field, address)
	}
	unfit := func(r rune) bool { return r == '/' || unicode.IsSpace(r) || !unicode.IsPrint(r) }
	if strings.ContainsFunc(host, unfit) {
		return fmt.Errorf("%w: %s %q: not a host name", ErrInvalid, field, address)
	}
	return nil
}

// IsWildcard reports whether a host stands for all of the machine's addresses.
func IsWildcard(host string) bool {
	host, _, _ = strings.Cut(host, "%") // an IPv6 zone
	return host == "" || net.ParseIP(host).IsUnspecified()
}

// CheckReachable accepts an address that others can dial: one with a host, and a port other than 0.
func CheckReachable(field, address string) error {
	if err := CheckAddress(field, address); err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(address)
	if n, err := strconv.ParseUint(port, 10, 16); host == "" || err != nil || n == 0 {
		return fmt.Errorf("%w: %s %q: want a host and a port number that others can connect to", ErrInvalid, field,
			address)
	}
	return nil
}
