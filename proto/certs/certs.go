// Package certs makes, reads and interprets the certificates of a cluster. Nodes, clients and tools share it.
//
// A certificate names either a node or a user:
//
//	node   one URI in its subject alternative names: ostraka://node/ID
//	user   no such URI; the common name is the user
//
// [CA] issues certificates, [Dir] names their files, and [Source] reads files and follows their changes.
package certs

import (
	"crypto/x509"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/ostraka-db/ostraka/shard"
)

const (
	nodeScheme = "ostraka"
	nodePrefix = nodeScheme + "://node/"
)

// Names are part of file names too.
var (
	nodePattern = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)
	userPattern = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._@-]{0,63}$`)
)

// NodeID is shard.NodeID, for tools that know nothing else of shards.
type NodeID = shard.NodeID

// NodeURI returns the subject alternative name of a node's certificate.
func NodeURI(id shard.NodeID) *url.URL {
	return &url.URL{Scheme: nodeScheme, Host: "node", Path: "/" + string(id)}
}

// Subject is who a certificate names. At most one field is set.
type Subject struct {
	Node shard.NodeID
	User string
}

// SubjectOf returns who a certificate names. It does not verify the certificate. One with a malformed node name, or
// with several, is an error: it must not pass for a user's.
func SubjectOf(c *x509.Certificate) (Subject, error) {
	var node string
	for _, uri := range c.URIs {
		if uri.Scheme != nodeScheme {
			continue
		}
		id, ok := strings.CutPrefix(uri.String(), nodePrefix)
		switch {
		case !ok || !nodePattern.MatchString(id):
			return Subject{}, fmt.Errorf("the certificate has the URI %.100q: want %sID", uri, nodePrefix)
		case node != "" && node != id:
			return Subject{}, fmt.Errorf("the certificate names both node %s and node %s: each needs its own", node, id)
		}
		node = id
	}
	if node != "" {
		return Subject{Node: shard.NodeID(node)}, nil
	}
	return Subject{User: c.Subject.CommonName}, nil
}

// String describes the subject for a message.
func (s Subject) String() string {
	if s.Node != "" {
		return "node " + string(s.Node)
	}
	return fmt.Sprintf("user %.100q", s.User)
}

// Hosts returns the host names and IP addresses that a certificate is valid for.
func Hosts(c *x509.Certificate) []string {
	hosts := append([]string{}, c.DNSNames...)
	for _, ip := range c.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

// CheckUser returns an error if name cannot be the user of a certificate in a [Dir].
func CheckUser(name string) error {
	if !userPattern.MatchString(name) {
		return fmt.Errorf("user name %.100q: want 1 to 64 letters, digits, '_', '.', '@' or '-', "+
			"not beginning with one of the last three", name)
	}
	return nil
}
