package main

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io/fs"
	"os"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// imageUser is the user and group that the image runs as.
const imageUser = 65532

// imageConfig says what the last stage of deploy/Dockerfile says. A test compares them.
func imageConfig() v1.Config {
	return v1.Config{
		User:         fmt.Sprintf("%d:%[1]d", imageUser),
		Env:          []string{"PATH=/usr/bin"},
		Volumes:      map[string]struct{}{"/data": {}},
		ExposedPorts: map[string]struct{}{"7400/tcp": {}, "7401/tcp": {}},
		Entrypoint:   []string{"/usr/bin/ostraka"},
		Cmd: []string{"server", "--id=n1", "--data-dir=/data", "--listen=0.0.0.0:7400", "--advertise=127.0.0.1:7400",
			"--http-listen=0.0.0.0:7401", "--bootstrap-expect=1"},
	}
}

// image is an OCI image of one layer, with no base image.
func (r *release) image(p platform, files []file) (artifact, error) {
	contents := []file{
		{name: "data/", mode: 0o755, owner: imageUser},
		{name: "tmp/", mode: 0o1777},
		regular("etc/passwd", fmt.Appendf(nil, "ostraka:x:%d:%[1]d::/data:/sbin/nologin\n", imageUser)),
		regular("etc/group", fmt.Appendf(nil, "ostraka:x:%d:\n", imageUser)),
		regular("etc/ssl/certs/ca-certificates.crt", publicRoots()),
	}
	for _, f := range below("usr", files) {
		if f.name == "usr/bin/ostraka" || strings.HasSuffix(f.name, "/LICENSE") {
			contents = append(contents, f)
		}
	}
	packed, err := pack(contents, r.time)
	if err != nil {
		return artifact{}, err
	}
	layer, err := tarball.LayerFromOpener(static.NewLayer(compress(packed), types.OCILayer).Compressed,
		tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return artifact{}, err
	}
	config := &v1.ConfigFile{OS: p.os, Architecture: p.arch, Created: v1.Time{Time: r.time}, Config: imageConfig(),
		RootFS: v1.RootFS{Type: "layers"}}
	config.Config.Labels = map[string]string{
		"org.opencontainers.image.description": summary,
		"org.opencontainers.image.licenses":    license,
		"org.opencontainers.image.revision":    r.commit,
		"org.opencontainers.image.source":      homepage,
		"org.opencontainers.image.version":     r.version,
	}
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	if image, err = mutate.ConfigFile(image, config); err != nil {
		return artifact{}, err
	}
	if image, err = mutate.AppendLayers(image, layer); err != nil {
		return artifact{}, err
	}
	data, err := r.saveImage(image, p)
	return artifact{r.baseName(p) + ".oci.tar", data}, err
}

// publicRoots are Mozilla's certificate authorities, which a backup to S3 needs. PEM can't express the constraints that
// some have, so those are left out.
func publicRoots() (text []byte) {
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return text
}

// saveImage returns a tar archive of an OCI image layout. It also has the manifest.json that `docker load` looks for.
func (r *release) saveImage(image v1.Image, p platform) ([]byte, error) {
	tag := strings.ReplaceAll(r.version, "+", "-")
	dir, err := os.MkdirTemp(r.work, "image-")
	if err != nil {
		return nil, err
	}
	oci, err := layout.Write(dir, empty.Index)
	if err != nil {
		return nil, err
	}
	err = oci.AppendImage(image, layout.WithPlatform(v1.Platform{OS: p.os, Architecture: p.arch}),
		layout.WithAnnotations(map[string]string{"org.opencontainers.image.ref.name": tag,
			"io.containerd.image.name": "docker.io/library/ostraka:" + tag}))
	if err != nil {
		return nil, err
	}
	manifest, err := image.Manifest()
	if err != nil {
		return nil, err
	}
	blob := func(d v1.Descriptor) string { return "blobs/" + d.Digest.Algorithm + "/" + d.Digest.Hex }
	docker, err := json.Marshal(tarball.Manifest{{Config: blob(manifest.Config), RepoTags: []string{"ostraka:" + tag},
		Layers: []string{blob(manifest.Layers[0])}}})
	if err != nil {
		return nil, err
	}
	files, tree := []file{regular("manifest.json", docker)}, os.DirFS(dir)
	err = fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		data, err := fs.ReadFile(tree, name)
		files = append(files, regular(name, data))
		return err
	})
	if err != nil {
		return nil, err
	}
	return pack(files, r.time)
}
