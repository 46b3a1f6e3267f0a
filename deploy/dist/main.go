// Command dist builds a release: for each platform an archive, and for Linux also a .deb, an .rpm and a container
// image, with one file of checksums. It needs only Go and git. `make dist` runs it.
//
// Every time in the output is that of the commit, so one commit and one Go version give the same bytes.
//
// It is a module of its own, so that its dependencies stay out of the database's go.mod.
package main

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

const (
	summary  = "Sharded in-memory key-value database, replicated by Raft"
	homepage = "https://github.com/ostraka-db/ostraka"
	license  = "Apache-2.0"
)

// platform is a GOOS and a GOARCH.
type platform struct{ os, arch string }

var (
	host      = platform{runtime.GOOS, runtime.GOARCH}
	platforms = []platform{{"linux", "amd64"}, {"linux", "arm64"}, {"darwin", "amd64"}, {"darwin", "arm64"}}
)

func (p platform) String() string { return p.os + "/" + p.arch }

func main() {
	log.SetFlags(0)
	root := flag.String("root", "../..", "the repository")
	out := flag.String("out", "../../data/dist", "directory for the release")
	only := flag.String("platforms", "", "comma-separated, such as linux/amd64 (default all)")
	flag.Parse()
	chosen, err := choosePlatforms(*only)
	if err == nil {
		err = dist(*root, *out, chosen)
	}
	if err != nil {
		log.Fatal("dist: ", err)
	}
}

func choosePlatforms(list string) (chosen []platform, _ error) {
	if list == "" {
		return platforms, nil
	}
	for name := range strings.SplitSeq(list, ",") {
		i := slices.IndexFunc(platforms, func(p platform) bool { return p.String() == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown platform %q: expected one of %v", name, platforms)
		}
		chosen = append(chosen, platforms[i])
	}
	return chosen, nil
}

// dist writes the release into out. The checksums come last, so a release without them is unfinished.
func dist(root, out string, chosen []platform) error {
	work, err := os.MkdirTemp("", "ostraka-dist-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	r, err := newRelease(root, work)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	var sums strings.Builder
	for _, p := range chosen {
		artifacts, err := r.artifacts(p)
		if err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
		for _, a := range artifacts {
			if err := os.WriteFile(filepath.Join(out, a.name), a.data, 0o644); err != nil {
				return err
			}
			fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(a.data), a.name)
			log.Printf("%s (%.1f MB)", a.name, float64(len(a.data))/1e6)
		}
	}
	return os.WriteFile(filepath.Join(out, "SHA256SUMS"), []byte(sums.String()), 0o644)
}
