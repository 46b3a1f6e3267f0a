package main

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// helpWidth is the number of columns that all help fits in.
const helpWidth = 80

// helpText lays out a command's help. Commands write their Long as paragraphs, which are reflowed here; an indented
// line stays a line of its own.
func helpText(cmd *cobra.Command) string {
	var b strings.Builder
	b.WriteString(reflow(description(cmd)))
	b.WriteString("\nUsage:\n")
	b.WriteString(wrap("  ", "      ", usageLine(cmd)))
	if len(cmd.Aliases) > 0 {
		b.WriteString("\nAliases:\n  " + strings.Join(cmd.Aliases, ", ") + "\n")
	}
	if cmd.Example != "" {
		b.WriteString("\nExamples:\n")
		for line := range strings.SplitSeq(cmd.Example, "\n") {
			b.WriteString(foldExample(line))
		}
	}
	for _, group := range append(slices.Clone(cmd.Groups()), &cobra.Group{Title: "Commands:"}) {
		var rows []helpRow
		for _, sub := range cmd.Commands() {
			if sub.GroupID == group.ID && (sub.IsAvailableCommand() || sub.Name() == "help") {
				rows = append(rows, helpRow{sub.Name(), sub.Short})
			}
		}
		b.WriteString(helpTable(group.Title, rows))
	}
	b.WriteString(helpTable("Flags:", flagRows(cmd)))
	if cmd.HasAvailableSubCommands() {
		ask := strings.TrimSpace(strings.Replace(cmd.CommandPath()+" ", " ", " help ", 1))
		fmt.Fprintf(&b, "\nRun \"%s COMMAND\" for more about a command.\n", strings.TrimPrefix(ask, " "))
	}
	return b.String()
}

func description(cmd *cobra.Command) string {
	if cmd.Long != "" {
		return cmd.Long
	}
	return cmd.Short + "."
}

func usageLine(cmd *cobra.Command) string {
	if cmd.HasAvailableSubCommands() && cmd.Flags().Lookup(flagConfig) == nil {
		return strings.TrimSpace(cmd.CommandPath() + " COMMAND")
	}
	return strings.TrimSpace(cmd.UseLine())
}

// helpRow is a command or flag with its description.
type helpRow struct{ name, text string }

func flagRows(cmd *cobra.Command) (rows []helpRow) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "help" {
			return
		}
		name, text, byDefault := describeFlag(f)
		if byDefault != "" {
			text += " (default " + byDefault + ")"
		}
		rows = append(rows, helpRow{name, text})
	})
	return rows
}

// describeFlag returns "--ttl DURATION", what the flag does, and its default; empty: none. A flag whose zero value
// stands for a default that another package applies names that at the end of its usage: "(default 1s)".
func describeFlag(f *pflag.Flag) (name, text, byDefault string) {
	placeholder, text := pflag.UnquoteUsage(f)
	switch placeholder {
	case sizePlaceholder:
		placeholder = "size"
	case "int", "uint", "uints", "float":
		placeholder = "n"
	}
	name = strings.TrimSpace("--" + f.Name + " " + strings.ToUpper(placeholder))
	if f.Shorthand != "" {
		name = "-" + f.Shorthand + ", " + name
	}
	if before, stated, ok := strings.Cut(text, " (default "); ok && strings.HasSuffix(stated, ")") {
		return name, before, strings.TrimSuffix(stated, ")")
	}
	if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
		byDefault = strings.Trim(f.DefValue, "[]")
	}
	return name, text, byDefault
}

// helpTable lays out two columns. A long name gets a line of its own.
func helpTable(title string, rows []helpRow) string {
	if len(rows) == 0 {
		return ""
	}
	const nameWidthMax = 24
	width := 0
	for _, row := range rows {
		width = max(width, min(columns(row.name), nameWidthMax))
	}
	text, indent := "\n"+title+"\n", strings.Repeat(" ", width+4)
	for _, row := range rows {
		if columns(row.name) > width {
			text += "  " + row.name + "\n" + wrap(indent, indent, row.text)
		} else {
			text += wrap(fmt.Sprintf("  %-*s  ", width, row.name), indent, row.text)
		}
	}
	return text
}

// reflow fills the paragraphs of text to helpWidth.
func reflow(text string) string {
	var b strings.Builder
	paragraph := ""
	for line := range strings.SplitSeq(strings.TrimSpace(text)+"\n", "\n") {
		line = strings.ReplaceAll(line, "\t", "  ")
		if line != "" && line[0] != ' ' {
			paragraph += " " + line
			continue
		}
		if paragraph != "" {
			b.WriteString(wrap("", "", paragraph))
			paragraph = ""
		}
		if indent := indentOf(line); columns(line) > helpWidth {
			b.WriteString(wrap(indent, indent+"    ", line))
		} else {
			b.WriteString(line + "\n")
		}
	}
	return strings.TrimRight(b.String(), "\n") + "\n"
}

// wrap breaks text at spaces into lines that fit, the first beginning with first and the others with rest.
func wrap(first, rest, text string) string {
	return fill(first, rest, "", strings.Fields(text))
}

// fill joins words into lines that fit. All lines but the last end with continuation.
func fill(first, rest, continuation string, words []string) string {
	text, line := "", first
	for i, word := range words {
		switch {
		case i == 0:
			line += word
		case columns(line+" "+word+continuation) > helpWidth:
			text, line = text+line+continuation+"\n", rest+word
		default:
			line += " " + word
		}
	}
	return text + line + "\n"
}

// foldExample breaks a shell command that is too long so that it can still be pasted: outside of quotes, with
// backslashes, and with its comment above it.
func foldExample(line string) string {
	if columns(line) <= helpWidth {
		return line + "\n"
	}
	indent := indentOf(line)
	var quote rune
	words := strings.FieldsFunc(line, func(r rune) bool {
		switch {
		case r == quote:
			quote = 0
		case quote == 0 && (r == '"' || r == '\''):
			quote = r
		}
		return r == ' ' && quote == 0
	})
	comment := ""
	if at := slices.Index(words, "#"); at >= 0 {
		words, comment = words[:at], wrap(indent+"# ", indent+"# ", strings.Join(words[at+1:], " "))
	}
	if len(words) == 0 {
		return comment
	}
	return comment + fill(indent, indent+"    ", ` \`, words)
}

func indentOf(line string) string { return line[:len(line)-len(strings.TrimLeft(line, " "))] }

// columns is the width of help text, which has no wide characters.
func columns(text string) int { return utf8.RuneCountInString(text) }
