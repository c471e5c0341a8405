package holdfastcmd

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

//go:generate go test -vet=off -count=1 -run ^TestCommandReference$ . -update

var update = flag.Bool("update", false, "rewrite the generated pages")

const cliHead = `<!-- Generated from the commands by "go generate ./internal/cli/holdfastcmd". Do not edit. -->

# Commands

Every command finds its node by ` + "`--root-dir`" + `, or by the environment variable
` + "`HOLDFAST_ROOT_DIR`" + `. A link named ` + "`kubectl`" + ` or ` + "`kubelet`" + ` to this
binary runs ` + "`holdfast kubectl`" + ` or ` + "`holdfast kubelet`" + `.
`

// TestCommandReference checks that docs/reference/cli.md matches the help texts.
func TestCommandReference(t *testing.T) {
	t.Setenv("HOLDFAST_ROOT_DIR", "") // it is a default that is printed
	root := newCommand()
	root.InitDefaultCompletionCmd()
	var b strings.Builder
	b.WriteString(cliHead)
	uses := map[flagRow]int{}
	countFlags(root, uses)
	writeReference(&b, root, uses)
	writeSharedFlags(&b, uses)

	path := filepath.Join("..", "..", "..", "docs", "reference", "cli.md")
	if *update {
		if err := os.WriteFile(path, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := gocmp.Diff(string(got), b.String()); diff != "" {
		t.Errorf("docs/reference/cli.md is not what the commands say (go generate ./internal/cli/holdfastcmd):\n%s", diff)
	}
}

// Every command and flag has a help text.
func TestEveryCommandIsExplained(t *testing.T) {
	for _, cmd := range newCommand().Commands() {
		if cmd.Hidden {
			continue
		}
		if cmd.Short == "" || cmd.Example == "" {
			t.Errorf("%s lacks a short description or an example", cmd.CommandPath())
		}
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Usage == "" && !f.Hidden {
				t.Errorf("%s --%s is not explained", cmd.CommandPath(), f.Name)
			}
		})
	}
}

// writeReference writes cmd and its subcommands. The shells of the completion
// command get no sections of their own.
func writeReference(w io.Writer, cmd *cobra.Command, uses map[flagRow]int) {
	fmt.Fprintf(w, "\n## %s\n\n", cmd.CommandPath())
	completion := cmd.Name() == "completion"
	text := cmp.Or(cmd.Long, cmd.Short+".")
	if completion {
		var shells []string
		for _, shell := range cmd.Commands() {
			shells = append(shells, shell.Name())
		}
		text = fmt.Sprintf("Prints the script that completes commands and flags in a shell: %s. How to load it: `holdfast completion SHELL --help`.", strings.Join(shells, ", "))
	}
	fmt.Fprintf(w, "%s\n", escape(text))
	if cmd.Example != "" {
		fmt.Fprintf(w, "\n```sh\n%s\n```\n", dedent(cmd.Example))
	}
	writeFlags(w, cmd, uses)
	if completion {
		return
	}
	for _, sub := range cmd.Commands() {
		if !sub.Hidden && sub.Name() != "help" {
			writeReference(w, sub, uses)
		}
	}
}

// A flagRow is a row in a table of flags.
type flagRow struct{ name, text string }

// sharedFrom is the number of commands with the same flag from which the page describes it once.
const sharedFrom = 4

// countFlags counts the commands that have each flag.
func countFlags(cmd *cobra.Command, uses map[flagRow]int) {
	for _, row := range flagRows(cmd) {
		uses[row]++
	}
	for _, sub := range cmd.Commands() {
		if !sub.Hidden && cmd.Name() != "completion" {
			countFlags(sub, uses)
		}
	}
}

func flagRows(cmd *cobra.Command) []flagRow {
	var rows []flagRow
	cmd.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden || f.Name == "help" {
			return
		}
		name := "--" + f.Name
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		value, usage := pflag.UnquoteUsage(f)
		if value != "" {
			name += " " + value
		}
		def := ""
		if f.DefValue != "" && f.DefValue != "false" {
			def = "`" + f.DefValue + "`"
		}
		rows = append(rows, flagRow{"`--" + f.Name + "`", fmt.Sprintf("| `%s` | %s | %s |", cell(name), def, cell(escape(usage)))})
	})
	return rows
}

// writeFlags describes the flags that no other table has, and says where the others are.
func writeFlags(w io.Writer, cmd *cobra.Command, uses map[flagRow]int) {
	var own, shared []string
	overridesFields := false
	for _, row := range flagRows(cmd) {
		switch {
		case cmd.Name() == "kubelet" && strings.Contains(row.text, "(overrides "):
			overridesFields = true
		case uses[row] >= sharedFrom:
			shared = append(shared, row.name)
		default:
			own = append(own, row.text)
		}
	}

	writeTable(w, own)
	if len(shared) > 0 {
		fmt.Fprintf(w, "\n[Shared flags](#shared-flags): %s\n", strings.Join(shared, ", "))
	}
	if overridesFields {
		fmt.Fprint(w, "\n[Kubelet configuration](kubelet-configuration.md) lists the flags that override a field, and `--help` explains them.\n")
	}
}

func writeSharedFlags(w io.Writer, uses map[flagRow]int) {
	var rows []string
	for row, commands := range uses {
		if commands >= sharedFrom {
			rows = append(rows, row.text)
		}
	}
	fmt.Fprint(w, "\n## Shared flags\n")
	writeTable(w, rows)
}

func writeTable(w io.Writer, rows []string) {
	if len(rows) > 0 {
		slices.Sort(rows)
		fmt.Fprintf(w, "\n| flag | default | meaning |\n|---|---|---|\n%s\n", strings.Join(rows, "\n"))
	}
}

// escape keeps a browser from parsing <root-dir> as markup.
func escape(text string) string { return strings.ReplaceAll(text, "<", "\\<") }

// cell escapes the bars in a table cell.
func cell(text string) string { return strings.ReplaceAll(text, "|", "\\|") }

// dedent removes the help texts' two-space indent from every line.
func dedent(text string) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		lines[i] = strings.TrimPrefix(line, "  ")
	}
	return strings.Join(lines, "\n")
}
