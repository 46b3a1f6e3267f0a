package certs

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/ostraka-db/ostraka/shard"
)

// Files names what one end of a connection needs. CA may hold several CAs, and Cert a chain. A client may do without
// Cert and Key, and without CA if the system trusts the nodes' CA.
type Files struct{ CA, Cert, Key string }

// Dir is a directory of certificates:
//
//	ca.crt, ca.key
//	node.ID.crt, node.ID.key
//	client.USER.crt, client.USER.key
type Dir string

func (d Dir) files(stem string) Files {
	path := filepath.Join(string(d), stem)
	return Files{CA: filepath.Join(string(d), "ca.crt"), Cert: path + ".crt", Key: path + ".key"}
}

// CA returns the files of the CA itself.
func (d Dir) CA() Files { return d.files("ca") }

// Node returns a node's files.
func (d Dir) Node(id shard.NodeID) Files { return d.files("node." + string(id)) }

// Client returns a user's files.
func (d Dir) Client(user string) Files { return d.files("client." + user) }

// ReadCA returns the CA of a key. Its certificate may be any in the file.
func ReadCA(certPath, keyPath string) (*CA, error) {
	pair, err := ReadPair(certPath, keyPath)
	switch {
	case err != nil:
		return nil, err
	case !pair.Leaf().IsCA:
		return nil, fmt.Errorf("%s is not the certificate of a CA", certPath)
	}
	return &CA{*pair}, checkDates(certPath, pair.Leaf())
}

// Write stores the pair in f.Cert and f.Key, and makes their directory if need be. Each file is replaced atomically.
func (p *Pair) Write(f Files) error {
	key, err := x509.MarshalPKCS8PrivateKey(p.Key)
	if err != nil {
		return err
	}
	// The certificate comes first: if a CA's rotation is interrupted, the old key still finds its own in the file.
	if err := WriteCertificates(f.Cert, p.Chain); err != nil {
		return err
	}
	return replaceFile(f.Key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600)
}

// WriteCertificates replaces a file atomically, and makes its directory if need be.
func WriteCertificates(path string, all []*x509.Certificate) error {
	var text []byte
	for _, c := range all {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return replaceFile(path, text, 0o644)
}

func replaceFile(path string, content []byte, mode fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".new-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.Write(content)
	if err := errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// Ensure makes those of a CA and the named pairs that the directory lacks, for clusters on one machine. All nodes get
// the same hosts.
func (d Dir) Ensure(hosts, nodes, users []string) error {
	missing := func(f Files) bool {
		_, err := os.Stat(f.Key)
		return errors.Is(err, fs.ErrNotExist)
	}
	if _, err := os.Stat(d.CA().Cert); errors.Is(err, fs.ErrNotExist) {
		ca, err := NewCA(CALifetime)
		if err != nil {
			return err
		}
		if err := ca.Write(d.CA()); err != nil {
			return err
		}
	}
	ensure := func(f Files, issue func(*CA) (*Pair, error)) error {
		if !missing(f) {
			return nil
		}
		ca, err := ReadCA(d.CA().Cert, d.CA().Key)
		if err != nil {
			return err
		}
		pair, err := issue(ca)
		if err != nil {
			return err
		}
		return pair.Write(f)
	}
	var failed error
	for _, name := range nodes {
		id := shard.NodeID(name)
		failed = errors.Join(failed,
			ensure(d.Node(id), func(ca *CA) (*Pair, error) { return ca.Node(id, hosts, PairLifetime) }))
	}
	for _, user := range users {
		failed = errors.Join(failed,
			ensure(d.Client(user), func(ca *CA) (*Pair, error) { return ca.Client(user, PairLifetime) }))
	}
	return failed
}

// checkDates returns an error if a certificate is not valid now. what names it.
func checkDates(what string, c *x509.Certificate) error {
	switch now := time.Now(); {
	case now.After(c.NotAfter):
		return fmt.Errorf("%s expired at %s: renew it", what, c.NotAfter.UTC().Format(time.RFC3339))
	case now.Before(c.NotBefore):
		return fmt.Errorf("%s is not valid before %s: check this machine's clock", what,
			c.NotBefore.UTC().Format(time.RFC3339))
	}
	return nil
}
