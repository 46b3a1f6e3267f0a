package main

import (
	"archive/tar"
	"bytes"
	"path"
	"slices"
	"strings"
	"time"
)

// file is an entry of an archive, a package or an image. The name of a directory ends with a slash.
type file struct {
	name string
	mode int64
	// owner is both the user and the group.
	owner int
	data  []byte
}

func regular(name string, data []byte) file { return file{name: name, mode: 0o644, data: data} }

// below moves files into a directory.
func below(dir string, files []file) []file {
	files = slices.Clone(files)
	for i := range files {
		files[i].name = dir + "/" + files[i].name
	}
	return files
}

// pack returns a tar archive of files and their parent directories, in the order of their names.
func pack(files []file, at time.Time) ([]byte, error) {
	all := slices.Clone(files)
	for _, f := range files {
		for dir := path.Dir(path.Clean(f.name)); dir != "."; dir = path.Dir(dir) {
			all = append(all, file{name: dir + "/", mode: 0o755})
		}
	}
	slices.SortStableFunc(all, func(a, b file) int { return strings.Compare(a.name, b.name) })
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, f := range slices.CompactFunc(all, func(a, b file) bool { return a.name == b.name }) {
		// The writer takes the entry's type from its name.
		header := &tar.Header{Name: f.name, Mode: f.mode, Uid: f.owner, Gid: f.owner, Size: int64(len(f.data)),
			ModTime: at}
		if err := w.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := w.Write(f.data); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return b.Bytes(), err
}
