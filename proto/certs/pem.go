package certs

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// fileBytesMax is several times a system's whole bundle of CAs.
const fileBytesMax = 1 << 20

// readFile reads a certificate or key file. A secret one must not be open to all users. Its group may have access:
// that is how Kubernetes hands a secret to a process that is not root.
func readFile(path string, secret bool) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if mode := info.Mode(); secret && mode.IsRegular() && mode&0o006 != 0 && runtime.GOOS != "windows" {
		return nil, fmt.Errorf("the key %s is readable or writable by all users (mode %04o): run `chmod 600 %[1]s`, "+
			"or in Kubernetes mount it with defaultMode 0440", path, mode.Perm())
	}
	text, err := io.ReadAll(io.LimitReader(f, fileBytesMax+1))
	if len(text) > fileBytesMax {
		return nil, fmt.Errorf("%s is larger than 1 MiB: it is not a certificate or key", path)
	}
	return text, err
}

// decodePEM returns all blocks of a file. It accepts what editors, shells and YAML do to one: byte order marks,
// UTF-16, any line ends, indentation, and files joined without a newline. A damaged block is an error, where
// pem.Decode would skip it.
func decodePEM(raw []byte) ([]*pem.Block, error) {
	const begin = "-----BEGIN "
	decoded, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw)
	if err != nil {
		return nil, err
	}
	text := strings.NewReplacer(begin, "\n"+begin, "\r\n", "\n", "\r", "\n", "\uFEFF", "").Replace(string(decoded))
	var clean []byte
	for line := range strings.Lines(text) {
		clean = append(append(clean, strings.TrimSpace(line)...), '\n')
	}
	var blocks []*pem.Block
	for block, rest := pem.Decode(clean); block != nil; block, rest = pem.Decode(rest) {
		blocks = append(blocks, block)
	}
	switch begun := strings.Count(text, begin); {
	case len(bytes.TrimSpace(clean)) == 0:
		return nil, errors.New("the file is empty")
	case begun == 0:
		return nil, errors.New("not in PEM format, which begins with -----BEGIN: convert DER or PKCS#12 with openssl")
	case begun != len(blocks):
		return nil, errors.New("a PEM block is damaged or cut short")
	}
	return blocks, nil
}

// parseCertificates returns the certificates of a file, at least one.
func parseCertificates(path string, text []byte) ([]*x509.Certificate, error) {
	blocks, err := decodePEM(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var all []*x509.Certificate
	for _, block := range blocks {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		all = append(all, c)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s holds a %.40q, not a certificate", path, blocks[0].Type)
	}
	return all, nil
}

// parseKey returns the first private key of a file: PKCS#8, PKCS#1 or SEC 1.
func parseKey(path string, text []byte) (crypto.Signer, error) {
	blocks, err := decodePEM(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	i := slices.IndexFunc(blocks, func(b *pem.Block) bool { return strings.HasSuffix(b.Type, "PRIVATE KEY") })
	if i < 0 {
		return nil, fmt.Errorf("%s holds a %.40q, not a private key", path, blocks[0].Type)
	}
	block := blocks[i]
	if strings.Contains(block.Type+block.Headers["Proc-Type"], "ENCRYPTED") {
		return nil, fmt.Errorf("the key %s is encrypted: decrypt it with `openssl pkey -in %[1]s -out NEW`", path)
	}
	if key, err := x509.ParsePKCS8PrivateKey(block.Bytes); err == nil {
		if signer, ok := key.(crypto.Signer); ok {
			return signer, nil
		}
	}
	if key, err := x509.ParsePKCS1PrivateKey(block.Bytes); err == nil {
		return key, nil
	}
	if key, err := x509.ParseECPrivateKey(block.Bytes); err == nil {
		return key, nil
	}
	return nil, fmt.Errorf("%s: not an RSA, ECDSA or Ed25519 key in PKCS#8, PKCS#1 or SEC 1 format", path)
}

// parsePair finds a key's certificate in a file, wherever it stands in the chain.
func parsePair(certPath, keyPath string, certText, keyText []byte) (*Pair, error) {
	chain, err := parseCertificates(certPath, certText)
	if err != nil {
		return nil, err
	}
	key, err := parseKey(keyPath, keyText)
	if err != nil {
		return nil, err
	}
	public := key.Public().(interface{ Equal(crypto.PublicKey) bool }) // as all keys of the standard library
	i := slices.IndexFunc(chain, func(c *x509.Certificate) bool { return public.Equal(c.PublicKey) })
	if i < 0 {
		return nil, fmt.Errorf("the key %s does not match the certificate %s: use the two that were issued together",
			keyPath, certPath)
	}
	return &Pair{Chain: slices.Concat(chain[i:i+1], chain[:i], chain[i+1:]), Key: key}, nil
}

// ReadCertificates returns the certificates of a PEM file, at least one.
func ReadCertificates(path string) ([]*x509.Certificate, error) {
	text, err := readFile(path, false)
	if err != nil {
		return nil, err
	}
	return parseCertificates(path, text)
}

// ReadPair reads a certificate and its key.
func ReadPair(certPath, keyPath string) (*Pair, error) {
	certText, err := readFile(certPath, false)
	if err != nil {
		return nil, err
	}
	keyText, err := readFile(keyPath, true)
	if err != nil {
		return nil, err
	}
	return parsePair(certPath, keyPath, certText, keyText)
}
