package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func walkCommands(cmd *cobra.Command, visit func(*cobra.Command)) {
	visit(cmd)
	for _, sub := range cmd.Commands() {
		walkCommands(sub, visit)
	}
}

func TestHelpFits80Columns(t *testing.T) {
	root := (&app{}).newRoot()
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	walkCommands(root, func(cmd *cobra.Command) {
		if cmd.DisableFlagParsing {
			return
		}
		got := newFake().ostraka(t, "", nil, append(strings.Fields(cmd.CommandPath())[1:], "--help")...)
		if got.code != 0 || !strings.Contains(got.out, "\nUsage:\n  "+cmd.CommandPath()) {
			t.Errorf("%s: %+v", cmd.CommandPath(), got)
		}
		for line := range strings.SplitSeq(got.out, "\n") {
			if columns(line) > 80 || strings.Contains(line, "\t") {
				t.Errorf("%s: too wide: %s", cmd.CommandPath(), line)
			}
		}
	})
}

func TestReflowKeepsIndentedLines(t *testing.T) {
	if got := reflow("one\ntwo:\n  a   b\n  c\n\nthree"); got != "one two:\n  a   b\n  c\n\nthree\n" {
		t.Errorf("got %q", got)
	}
}

func TestLongExampleCanStillBePasted(t *testing.T) {
	long := strings.Repeat("x", 60)
	got := foldExample("  cmd " + long + ` 'one "quoted  # argument' # why`)
	if want := "  # why\n  cmd " + long + " \\\n      'one \"quoted  # argument'\n"; got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
