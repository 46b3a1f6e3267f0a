package ostraka_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	codeBlock    = regexp.MustCompile("(?s)```.*?```")
	codeSpan     = regexp.MustCompile("`[^`\n]*`")
	markdownLink = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading      = regexp.MustCompile(`(?m)^#+ +(.*)$`)
	notInAnchor  = regexp.MustCompile(`[^\pL\pN _-]`)
	// A page or a decision number as code cites it. What precedes it rules out URLs.
	citation = regexp.MustCompile(`(?:^|[^/\w])(docs/(?:[\w/-]+\.md(?:#[\w-]+)?|decisions/\d{4}))`)
)

// brokenReferences lists the relative links in Markdown files, and the citations of docs in other files, that lead
// nowhere. It also returns how many it checked.
func brokenReferences(t *testing.T, tree fs.FS) (broken []string, checked int) {
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if base := entry.Name(); entry.IsDir() && (base == ".git" || base == ".bin" || name == "data" ||
			base == "node_modules") {
			return fs.SkipDir
		}
		ext := path.Ext(name)
		if name == "docs_test.go" || name != "Makefile" && ext != ".md" && ext != ".go" && ext != ".proto" {
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		for _, target := range references(name, string(text)) {
			if checked++; !targetExists(tree, target) {
				broken = append(broken, name+": "+target)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return broken, checked
}

// references returns what a file refers to, as paths from the repository's root with an optional #anchor.
func references(name, text string) (targets []string) {
	if path.Ext(name) != ".md" {
		for _, m := range citation.FindAllStringSubmatch(text, -1) {
			targets = append(targets, m[1])
		}
		return targets
	}
	prose := codeSpan.ReplaceAllString(codeBlock.ReplaceAllString(text, ""), "")
	for _, m := range markdownLink.FindAllStringSubmatch(prose, -1) {
		switch link := m[1]; {
		case strings.HasPrefix(link, "#"):
			targets = append(targets, name+link)
		case !strings.Contains(link, "://"):
			targets = append(targets, path.Join(path.Dir(name), link))
		}
	}
	return targets
}

func targetExists(tree fs.FS, target string) bool {
	name, anchor, _ := strings.Cut(target, "#")
	if numbered, _ := fs.Glob(tree, name+"-*.md"); len(numbered) > 0 && path.Dir(name) == "docs/decisions" {
		return true
	}
	if anchor == "" {
		_, err := fs.Stat(tree, name)
		return err == nil
	}
	text, _ := fs.ReadFile(tree, name)
	headings := heading.FindAllStringSubmatch(codeBlock.ReplaceAllString(string(text), ""), -1)
	return slices.ContainsFunc(headings, func(m []string) bool {
		return strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == anchor
	})
}

func TestDocsReferencesExist(t *testing.T) {
	broken, checked := brokenReferences(t, os.DirFS("."))
	for _, reference := range broken {
		t.Errorf("%s does not exist", reference)
	}
	if checked == 0 {
		t.Error("no references found")
	}
}

func TestBrokenReferencesAreFound(t *testing.T) {
	file := func(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(text)} }
	broken, _ := brokenReferences(t, fstest.MapFS{
		"a.go":                     file("// docs/decisions/0001, docs/decisions/0002, docs/a.md, docs/gone.md."),
		"docs/a.md":                file("# A `b`, c\n[1](#a-b-c) [2](#d) [3](decisions) [4](b.md) `f[T](x)`"),
		"docs/decisions/0001-a.md": file("[1](../a.md#a-b-c) [2](https://example.com/a.md)"),
	})
	want := []string{"a.go: docs/decisions/0002", "a.go: docs/gone.md", "docs/a.md: docs/a.md#d", "docs/a.md: docs/b.md"}
	if !slices.Equal(broken, want) {
		t.Errorf("got %q, want %q", broken, want)
	}
}

func TestDecisionsAreIndexed(t *testing.T) {
	index, err := os.ReadFile("docs/decisions/README.md")
	if err != nil {
		t.Fatal(err)
	}
	decisions, _ := fs.Glob(os.DirFS("docs/decisions"), "0*.md")
	for _, name := range decisions {
		if !strings.Contains(string(index), "("+name+")") {
			t.Errorf("docs/decisions/README.md does not list %s", name)
		}
	}
}
