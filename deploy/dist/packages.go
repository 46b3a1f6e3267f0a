package main

import (
	"bytes"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	nfpmfiles "github.com/goreleaser/nfpm/v2/files"
	"github.com/goreleaser/nfpm/v2/rpm"
)

const (
	unitPath   = "deploy/systemd/ostraka.service"
	configPath = "deploy/systemd/ostraka.toml"
)

func (r *release) deb(p platform, files []file) (artifact, error) {
	info, err := r.packageInfo(p, files)
	if err != nil {
		return artifact{}, err
	}
	for _, c := range info.Contents {
		if c.Destination == "/usr/"+zshCompletion { // Debian's zsh looks elsewhere
			c.Destination = "/usr/share/zsh/vendor-completions/_ostraka"
		}
	}
	info.Depends = []string{"passwd"} // useradd
	return buildPackage(deb.Default, info)
}

func (r *release) rpm(p platform, files []file) (artifact, error) {
	info, err := r.packageInfo(p, files)
	if err != nil {
		return artifact{}, err
	}
	info.RPM.BuildHost = "localhost"
	info.Depends = []string{"/usr/sbin/useradd"}
	return buildPackage(rpm.DefaultRPM, info)
}

// packageInfo describes a package. nfpm reads its contents from disk, so they are written to the work directory.
func (r *release) packageInfo(p platform, files []file) (*nfpm.Info, error) {
	info := &nfpm.Info{Name: "ostraka", Arch: p.arch, Version: r.version, MTime: r.time, Section: "database",
		Description: summary, Homepage: homepage, License: license, Maintainer: "The Ostraka project",
		DisableGlobbing: true}
	info.Scripts = nfpm.Scripts{
		PostInstall: filepath.Join(r.root, "deploy/systemd/postinstall.sh"),
		PreRemove:   filepath.Join(r.root, "deploy/systemd/preremove.sh"),
	}
	add := func(source, destination, kind string, mode fs.FileMode) {
		info.Contents = append(info.Contents, &nfpmfiles.Content{Source: source, Destination: destination, Type: kind,
			FileInfo: &nfpmfiles.ContentFileInfo{Mode: mode, MTime: r.time}})
	}
	add(filepath.Join(r.root, unitPath), "/usr/lib/systemd/system/ostraka.service", "", 0o644)
	add(filepath.Join(r.root, configPath), "/etc/ostraka/ostraka.toml", nfpmfiles.TypeConfigNoReplace, 0o644)
	dir, err := os.MkdirTemp(r.work, "package-")
	if err != nil {
		return nil, err
	}
	for _, f := range files {
		source := filepath.Join(dir, f.name)
		if err := os.MkdirAll(filepath.Dir(source), 0o755); err != nil {
			return nil, err
		}
		if err := os.WriteFile(source, f.data, 0o644); err != nil {
			return nil, err
		}
		add(source, path.Join("/usr", f.name), "", fs.FileMode(f.mode))
	}
	return nfpm.WithDefaults(info), nil
}

func buildPackage(packager nfpm.Packager, info *nfpm.Info) (artifact, error) {
	var b bytes.Buffer
	err := packager.Package(info, &b)
	return artifact{packager.ConventionalFileName(info), b.Bytes()}, err
}
