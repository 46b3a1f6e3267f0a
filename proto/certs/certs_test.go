package certs

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func block(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func certText(all ...*x509.Certificate) (text []byte) {
	for _, c := range all {
		text = append(text, block("CERTIFICATE", c.Raw)...)
	}
	return text
}

func keyText(key crypto.Signer) []byte {
	return block("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(key)))
}

func writeFiles(t *testing.T, ca, cert, key []byte) Files {
	f := Dir(t.TempDir()).Node("n1")
	for path, text := range map[string][]byte{f.CA: ca, f.Cert: cert, f.Key: key} {
		check(t, os.WriteFile(path, text, 0o600))
	}
	return f
}

// foreignNode is a certificate of n1 as another tool would issue it.
func foreignNode(ca *CA, key crypto.Signer, usage ...x509.ExtKeyUsage) *x509.Certificate {
	template := &x509.Certificate{URIs: []*url.URL{must(url.Parse("spiffe://example.org/db")), NodeURI("n1")},
		NotAfter: time.Now().Add(time.Hour), ExtKeyUsage: usage}
	return must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, template, ca.Leaf(), key.Public(), ca.Key))))
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	ca, other := must(NewCA(time.Hour)), must(NewCA(time.Hour))
	node := must(ca.Node("n1", []string{"db1"}, time.Hour))
	cas, cert, key := certText(other.Leaf(), ca.Leaf()), certText(node.Leaf()), keyText(node.Key)
	replace := func(old, new string) func([]byte) []byte {
		return func(b []byte) []byte { return bytes.ReplaceAll(b, []byte(old), []byte(new)) }
	}
	utf16 := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)
	for name, save := range map[string]func([]byte) []byte{
		"plain":                  slices.Clone[[]byte],
		"CRLF":                   replace("\n", "\r\n"),
		"a BOM before each":      replace("-----BEGIN", "\uFEFF-----BEGIN"),
		"indented":               replace("\n", "\n    "),
		"with openssl's remarks": replace("-----BEGIN", "Bag Attributes\nsubject=CN = x\n-----BEGIN"),
		"joined without newline": replace("-----\n-----", "----------"),
		"no last newline":        bytes.TrimSpace,
		"UTF-16":                 func(b []byte) []byte { return must(utf16.NewEncoder().Bytes(b)) },
	} {
		s, err := OpenNode(writeFiles(t, save(cas), save(cert), save(key)), "n1")
		if err != nil || !s.Bundle().Pair.Leaf().Equal(node.Leaf()) || !s.Bundle().CA.Equal(ca.Leaf()) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestKeyFormatsAndChains(t *testing.T) {
	authority := func(parent *CA, name string, lifetime time.Duration) *CA {
		return &CA{*must(issue(parent, lifetime, &x509.Certificate{Subject: pkix.Name{CommonName: name}, IsCA: true}))}
	}
	root := authority(nil, "root", 3*time.Hour)
	middle := authority(root, "intermediate", 2*time.Hour)
	rsaKey, ecKey := must(rsa.GenerateKey(rand.Reader, 1024)), must(NewCA(time.Hour)).Key.(*ecdsa.PrivateKey)
	edKey := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	for name, c := range map[string]struct {
		key  crypto.Signer
		text []byte
	}{
		"PKCS#1":  {rsaKey, block("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey))},
		"PKCS#8":  {rsaKey, keyText(rsaKey)},
		"Ed25519": {edKey, keyText(edKey)},
		"SEC 1": {ecKey, slices.Concat(block("EC PARAMETERS", []byte{6}),
			block("EC PRIVATE KEY", must(x509.MarshalECPrivateKey(ecKey))))},
	} {
		leaf := foreignNode(middle, c.key)
		for _, chain := range [][]byte{certText(leaf, middle.Leaf()), slices.Concat(certText(middle.Leaf(), leaf), c.text)} {
			s, err := OpenNode(writeFiles(t, certText(root.Leaf()), chain, c.text), "n1")
			if err != nil || !s.Bundle().Pair.Leaf().Equal(leaf) || !s.Bundle().CA.Equal(middle.Leaf()) {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

func TestMistakesAreNamed(t *testing.T) {
	ca, other := must(NewCA(time.Hour)), must(NewCA(time.Hour))
	node, n2 := must(ca.Node("n1", nil, time.Hour)), must(ca.Node("n2", nil, time.Hour))
	user, expired := must(ca.Client("n1", time.Hour)), must(ca.Node("n1", nil, -time.Hour))
	cas, cert, key := certText(ca.Leaf()), certText(node.Leaf()), keyText(node.Key)
	for want, f := range map[string]Files{
		"does not match":         writeFiles(t, cas, cert, keyText(n2.Key)),
		"that of node n2":        writeFiles(t, cas, certText(n2.Leaf()), keyText(n2.Key)),
		`that of user "n1"`:      writeFiles(t, cas, certText(user.Leaf()), keyText(user.Key)),
		"expired at":             writeFiles(t, cas, certText(expired.Leaf()), keyText(expired.Key)),
		"unknown CA":             writeFiles(t, certText(other.Leaf()), cert, key),
		"extended key usage":     writeFiles(t, cas, certText(foreignNode(ca, node.Key, x509.ExtKeyUsageServerAuth)), key),
		"not a certificate":      writeFiles(t, cas, key, cert),
		"not a private key":      writeFiles(t, cas, cert, cert),
		"is encrypted":           writeFiles(t, cas, cert, block("ENCRYPTED PRIVATE KEY", []byte{1})),
		"not in PEM format":      writeFiles(t, ca.Leaf().Raw, cert, key),
		"is empty":               writeFiles(t, nil, cert, key),
		"damaged or cut short":   writeFiles(t, slices.Concat(cas, cas[:100]), cert, key),
		"larger than 1 MiB":      writeFiles(t, make([]byte, fileBytesMax+1), cert, key),
		"no such file":           Dir(t.TempDir()).Node("n1"),
		"must be given together": {CA: "a", Cert: "b"},
	} {
		if _, err := OpenNode(f, "n1"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	f := writeFiles(t, cas, cert, key)
	for mode, refused := range map[os.FileMode]bool{0o400: false, 0o440: false, 0o644: true, 0o602: true} {
		check(t, os.Chmod(f.Key, mode))
		if _, err := OpenNode(f, "n1"); (err != nil) != refused || refused && !strings.Contains(err.Error(), "chmod 600") {
			t.Errorf("mode %o: %v", mode, err)
		}
	}
}

func TestMalformedNodeNamesAreNobody(t *testing.T) {
	for _, uris := range []string{"ostraka://node/", "ostraka://node/a/b", "ostraka://user/a", "ostraka://node/a?b",
		"ostraka://node/a ostraka://node/b"} {
		c := &x509.Certificate{Subject: pkix.Name{CommonName: "root"}}
		for uri := range strings.FieldsSeq(uris) {
			c.URIs = append(c.URIs, must(url.Parse(uri)))
		}
		if subject, err := SubjectOf(c); err == nil {
			t.Errorf("%s names %s", uris, subject)
		}
	}
}

// Kubernetes updates a mounted secret by swapping the link that all its files go through.
func TestReloadFollowsSwappedLinks(t *testing.T) {
	dir, ca := t.TempDir(), must(NewCA(time.Hour))
	mount := func(pair *Pair, key crypto.Signer) {
		f := writeFiles(t, certText(ca.Leaf()), certText(pair.Leaf()), keyText(key))
		check(t, os.Symlink(filepath.Dir(f.CA), filepath.Join(dir, "next")))
		check(t, os.Rename(filepath.Join(dir, "next"), filepath.Join(dir, "data")))
	}
	first, second := must(ca.Node("n1", nil, time.Hour)), must(ca.Node("n1", nil, time.Hour))
	mount(first, first.Key)
	s := must(OpenNode(Dir(filepath.Join(dir, "data")).Node("n1"), "n1"))
	if changed, err := s.Reload(); changed || err != nil {
		t.Errorf("the same files: %v, %v", changed, err)
	}
	mount(second, first.Key)
	if _, err := s.Reload(); err == nil || !s.Bundle().Pair.Leaf().Equal(first.Leaf()) {
		t.Errorf("half a renewal was loaded: %v", err)
	}
	mount(second, second.Key)
	if changed, err := s.Reload(); !changed || !s.Bundle().Pair.Leaf().Equal(second.Leaf()) {
		t.Errorf("the renewal was not loaded: %v", err)
	}
}

func FuzzParsePair(f *testing.F) {
	ca := must(NewCA(time.Hour))
	f.Add(certText(ca.Leaf()), keyText(ca.Key))
	f.Add([]byte("\xff\xfe-"), []byte("-----BEGIN "))
	f.Fuzz(func(t *testing.T, cert, key []byte) {
		if pair, err := parsePair("cert", "key", cert, key); err == nil && len(pair.TLS().Certificate) == 0 {
			t.Error("a pair without a certificate")
		}
	})
}
