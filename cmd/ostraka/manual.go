package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
)

// manualCommand is for packagers. It does not use cobra/doc, which would link a Markdown parser into every node and
// describe flags differently from --help.
func manualCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "manual DIRECTORY",
		Short:   "Write a manual page for each command",
		Example: "  ostraka manual ~/.local/share/man/man1",
		Hidden:  true,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			return writeManual(args[0], cmd.Root())
		},
	}
}

func writeManual(dir string, cmd *cobra.Command) error {
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			if err := writeManual(dir, sub); err != nil {
				return err
			}
		}
	}
	return os.WriteFile(filepath.Join(dir, pageName(cmd)+".1"), []byte(manualPage(cmd)), 0o644)
}

func pageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// manualPage is a command's help in the man(7) format.
func manualPage(cmd *cobra.Command) string {
	var b strings.Builder
	fmt.Fprintf(&b, ".TH %s 1 \"\" \"Ostraka %s\"\n.nh\n.ad l\n", strings.ToUpper(pageName(cmd)), cmd.Root().Version)
	fmt.Fprintf(&b, ".SH NAME\n%s \\- %s\n", pageName(cmd), roff(cmd.Short))
	fmt.Fprintf(&b, ".SH SYNOPSIS\n%s\n.SH DESCRIPTION\n", roff(usageLine(cmd)))
	for line := range strings.SplitSeq(description(cmd), "\n") {
		switch {
		case line == "":
			b.WriteString(".PP\n")
		case line[0] == ' ' || line[0] == '\t':
			fmt.Fprintf(&b, ".nf\n%s\n.fi\n", roff(line))
		default:
			b.WriteString(roff(line) + "\n")
		}
	}
	var commands []helpRow
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			commands = append(commands, helpRow{pageName(sub) + "(1)", sub.Short})
		}
	}
	b.WriteString(manualList("COMMANDS", commands) + manualList("OPTIONS", flagRows(cmd)))
	if cmd.Example != "" {
		b.WriteString(".SH EXAMPLES\n.nf\n")
		for line := range strings.SplitSeq(cmd.Example, "\n") {
			b.WriteString(roff(foldExample(line)))
		}
		b.WriteString(".fi\n")
	}
	if cmd.HasParent() {
		fmt.Fprintf(&b, ".SH SEE ALSO\n.BR %s (1)\n", pageName(cmd.Parent()))
	}
	return b.String()
}

func manualList(title string, rows []helpRow) string {
	if len(rows) == 0 {
		return ""
	}
	text := ".SH " + title + "\n"
	for _, row := range rows {
		text += fmt.Sprintf(".TP\n\\fB%s\\fR\n%s\n", roff(row.name), roff(row.text))
	}
	return text
}

// roffEscapes keep hyphens and quotes as they are typed, so that examples can be pasted.
var roffEscapes = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "~", `\(ti`, "^", `\(ha`,
	"…", "...", "\n.", "\n\\&.")

// roff escapes text. The zero-width character keeps a leading period from being taken for a request.
func roff(text string) string { return `\&` + roffEscapes.Replace(text) }
