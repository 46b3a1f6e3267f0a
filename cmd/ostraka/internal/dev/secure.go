package dev

import (
	"path/filepath"

	"github.com/ostraka-db/ostraka/proto/certs"
)

// Secure makes the certificates that a cluster's directory lacks, marks the cluster as secure, and returns the
// absolute path of the certificates.
func Secure(dir string, layout *Layout, nodes []Node) (certsDir string, err error) {
	if certsDir, err = filepath.Abs(filepath.Join(dir, "certs")); err != nil {
		return "", err
	}
	ids := make([]string, len(nodes))
	for i, n := range nodes {
		ids[i] = n.ID
	}
	if err := certs.Dir(certsDir).Ensure([]string{"localhost", "127.0.0.1", "::1"}, ids, []string{"root"}); err != nil {
		return "", err
	}
	layout.Secure = true
	return certsDir, layout.Save(dir)
}
