package password

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/crypto/argon2"
)

// BytesMax bounds a password.
const BytesMax = 1024

// Cost holds the parameters of argon2id, which always runs on one thread.
type Cost struct {
	MemoryKiB, Passes uint32
}

// DefaultCost takes a few tens of milliseconds of one core.
var DefaultCost = Cost{MemoryKiB: 19 << 10, Passes: 2}

// costMax bounds what a hash from a backup can make a node spend.
var costMax = Cost{MemoryKiB: 64 << 10, Passes: 4}

const (
	saltBytes = 16
	keyBytes  = 32
	// phcFormat is the PHC string format. Salt and key are in base64 without padding.
	phcFormat = "$argon2id$v=19$m=%d,t=%d,p=1$%s"
)

// ErrBadHash means that a stored hash is malformed, or has parameters that this build does not accept.
var ErrBadHash = errors.New("not a supported argon2id hash")

// hash is a parsed PHC string.
type hash struct {
	cost      Cost
	salt, key []byte
}

// randomHash returns a hash that no password matches.
func randomHash(cost Cost) hash {
	random := make([]byte, saltBytes+keyBytes)
	rand.Read(random)
	return hash{cost: cost, salt: random[:saltBytes], key: random[saltBytes:]}
}

func (h hash) derive(password string) []byte {
	return argon2.IDKey([]byte(password), h.salt, h.cost.Passes, h.cost.MemoryKiB, 1, keyBytes)
}

func (h hash) matches(password string) bool {
	return subtle.ConstantTimeCompare(h.derive(password), h.key) == 1
}

func (h hash) String() string {
	encode := base64.RawStdEncoding.EncodeToString
	return fmt.Sprintf(phcFormat, h.cost.MemoryKiB, h.cost.Passes, encode(h.salt)+"$"+encode(h.key))
}

func parseHash(text string) (hash, error) {
	var h hash
	var rest string
	if _, err := fmt.Sscanf(text, phcFormat, &h.cost.MemoryKiB, &h.cost.Passes, &rest); err != nil {
		return hash{}, ErrBadHash
	}
	salt, key, _ := strings.Cut(rest, "$")
	h.salt, _ = base64.RawStdEncoding.DecodeString(salt) // after an error, h.String() differs from text
	h.key, _ = base64.RawStdEncoding.DecodeString(key)
	if h.String() != text || len(h.salt) != saltBytes || len(h.key) != keyBytes ||
		h.cost.Passes < 1 || h.cost.Passes > costMax.Passes || h.cost.MemoryKiB > costMax.MemoryKiB {
		return hash{}, ErrBadHash
	}
	return h, nil
}

// CheckHash returns ErrBadHash unless a Verifier can check passwords against the hash.
func CheckHash(text string) error {
	_, err := parseHash(text)
	return err
}
