package main

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// The benchmark harness makes and mounts file systems as root. No package of the product may contain such code, even
// where the linker would drop it.
func TestProductImportsNoMountCode(t *testing.T) {
	mounts := regexp.MustCompile(`"(mkfs[\w.]*|u?mount|losetup)"|\b(unix|syscall)\.(Mount|Unmount)\(`)
	filesThatMount := func(pkg string) (found []string) {
		const ownFiles = `{{if and .Module .Module.Main}}{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}`
		files, err := exec.Command("go", "list", "-deps", "-f", ownFiles, pkg).Output()
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range strings.FieldsFunc(string(files), func(r rune) bool { return r == '\n' }) {
			source, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if mounts.Match(source) {
				found = append(found, file)
			}
		}
		return found
	}
	if found := filesThatMount("."); len(found) > 0 {
		t.Errorf("the product imports %q", found)
	}
	if len(filesThatMount("../../bench/cluster")) == 0 {
		t.Error("the check does not find the harness's own mount code")
	}
}
