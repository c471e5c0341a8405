package holdfastcmd

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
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
	want := commandReference(root)

	path := filepath.Join("..", "..", "..", "docs", "reference", "cli.md")
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := gocmp.Diff(string(got), want); diff != "" {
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

// A topic is a paragraph in the help of several commands. The page has it once, in a section of its own.
type topic struct{ title, text, subject string }

func topics() []topic {
	return []topic{
		{"Directories", directoryHelp, "what a directory stands for"},
		{"Names", strings.TrimSpace(namesHelp), "the forms of a name"},
	}
}

// A reference is the page of commands. It describes each text and flag once, and links to it from other commands.
type reference struct {
	strings.Builder

	// shared are the flags that many commands have. nodeFlags are those among them that configure a node.
	shared, nodeFlags []flagRow
	// written are the commands that have their section already.
	written []*cobra.Command
}

// commandReference returns the page for root and its subcommands.
func commandReference(root *cobra.Command) string {
	commands := documentedCommands(root)
	r := &reference{shared: sharedFlags(commands)}
	up := commands[slices.IndexFunc(commands, func(cmd *cobra.Command) bool { return cmd.Name() == "up" })]
	r.nodeFlags, _ = splitRows(r.shared, flagRows(up))

	r.WriteString(cliHead)
	for _, cmd := range commands {
		fmt.Fprintf(r, "\n## %s\n\n%s\n", cmd.CommandPath(), r.description(cmd))
		if lines := examplesOf(cmd); len(lines) > 0 {
			fmt.Fprintf(r, "\n```sh\n%s\n```\n", strings.Join(lines, "\n"))
		}
		r.writeFlags(cmd)
		r.written = append(r.written, cmd)
	}

	for _, t := range topics() {
		fmt.Fprintf(r, "\n## %s\n\n%s\n", t.title, escape(t.text))
	}
	slices.SortFunc(r.nodeFlags, func(a, b flagRow) int { return cmp.Compare(a.name, b.name) })
	fmt.Fprintf(r, "\n## Node flags\n\n[Node configuration](configuration.md#settings) explains these flags: %s\n", flagNames(r.nodeFlags))
	r.WriteString("\n## Shared flags\n")
	_, others := splitRows(r.shared, r.nodeFlags)
	writeTable(r, others)
	return r.String()
}

// documentedCommands returns cmd and its subcommands, in the order of the page. The shells of the completion
// command get no sections of their own.
func documentedCommands(cmd *cobra.Command) []*cobra.Command {
	commands := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		if !sub.Hidden && sub.Name() != "help" && cmd.Name() != "completion" {
			commands = append(commands, documentedCommands(sub)...)
		}
	}
	return commands
}

// description returns the text of a command's section.
func (r *reference) description(cmd *cobra.Command) string {
	if cmd.Name() == "completion" {
		var shells []string
		for _, shell := range cmd.Commands() {
			shells = append(shells, shell.Name())
		}
		return fmt.Sprintf("Prints the script that completes commands and flags in a shell: %s. How to load it: `holdfast completion SHELL --help`.", strings.Join(shells, ", "))
	}
	for _, earlier := range r.written {
		if cmd.Long != "" && cmd.Long == earlier.Long {
			return "Works like " + commandLink(earlier) + "."
		}
		if rest, ok := strings.CutPrefix(earlier.Long, cmd.Long+"\n\n"); ok && !strings.Contains(rest, "\n\n") {
			return "The description of " + commandLink(earlier) + " applies, except for its last paragraph."
		}
	}

	text := cmp.Or(cmd.Long, cmd.Short+".")
	for _, t := range topics() {
		text = strings.Replace(text, t.text, fmt.Sprintf("See %s for %s.", sectionLink(t.title), t.subject), 1)
	}
	return escape(text)
}

// examplesOf returns the lines of a command's example, except those for a subcommand, which has examples of its own.
// The example of the root command is an introduction, and stays whole. The result is nil if the example would only
// repeat the command's name.
func examplesOf(cmd *cobra.Command) []string {
	lines := exampleLines(cmd)
	if !cmd.HasParent() {
		return lines
	}
	for _, sub := range documentedCommands(cmd)[1:] {
		lines = slices.DeleteFunc(lines, func(line string) bool { return strings.Contains(line, sub.CommandPath()) })
	}
	if slices.Equal(lines, []string{cmd.CommandPath()}) {
		return nil
	}
	return lines
}

func anchor(title string) string { return "#" + strings.ReplaceAll(strings.ToLower(title), " ", "-") }

func sectionLink(title string) string { return fmt.Sprintf("[%s](%s)", title, anchor(title)) }

func commandLink(cmd *cobra.Command) string {
	return fmt.Sprintf("[`%s`](%s)", cmd.CommandPath(), anchor(cmd.CommandPath()))
}

// A flagRow is a row in a table of flags.
type flagRow struct{ name, text string }

// sharedFrom is the number of commands with the same flag from which the page describes it once.
const sharedFrom = 4

// sharedFlags returns the flags that at least sharedFrom commands have.
func sharedFlags(commands []*cobra.Command) []flagRow {
	uses := map[flagRow]int{}
	for _, cmd := range commands {
		for _, row := range flagRows(cmd) {
			uses[row]++
		}
	}
	maps.DeleteFunc(uses, func(_ flagRow, n int) bool { return n < sharedFrom })
	return slices.Collect(maps.Keys(uses))
}

// splitRows returns the rows that are in other, and those that are not.
func splitRows(rows, other []flagRow) (in, out []flagRow) {
	for _, row := range rows {
		if slices.Contains(other, row) {
			in = append(in, row)
		} else {
			out = append(out, row)
		}
	}
	return in, out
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

// apiServerFlag matches the names of the flags that the metrics server has in common with kube-apiserver,
// except those that an installation usually sets.
var apiServerFlag = regexp.MustCompile(`--(authentication-|authorization-|requestheader-|client-ca-|tls-|permit-|shutdown-|` +
	`disable-http2-|http2-|max-requests-|request-timeout|profiling|contention-|debug-socket-)`)

// writeFlags describes the flags that no other table has, and says where the others are.
func (r *reference) writeFlags(cmd *cobra.Command) {
	all := flagRows(cmd)
	rows := slices.DeleteFunc(slices.Clone(all), func(row flagRow) bool {
		return cmd.Name() == "kubelet" && strings.Contains(row.text, "(overrides ")
	})
	hasOverrides := len(rows) < len(all)
	var generic []flagRow
	if cmd.Name() == "metrics-server" {
		generic = slices.DeleteFunc(slices.Clone(rows), func(row flagRow) bool { return !apiServerFlag.MatchString(row.name) })
		_, rows = splitRows(rows, generic)
	}
	shared, own := splitRows(rows, r.shared)
	origin := r.originOf(own)
	var repeated []flagRow
	if origin != nil {
		repeated, own = splitRows(own, flagRows(origin))
	}

	writeTable(r, own)
	if origin != nil {
		fmt.Fprintf(r, "\nFlags as in %s: %s\n", commandLink(origin), flagNames(repeated))
	}
	if node, others := splitRows(shared, r.nodeFlags); len(node) == len(r.nodeFlags) {
		fmt.Fprintf(r, "\nAll [node flags](%s) apply.\n", anchor("Node flags"))
		shared = others
	}
	if len(shared) > 0 {
		fmt.Fprintf(r, "\n%s: %s\n", sectionLink("Shared flags"), flagNames(shared))
	}
	if len(generic) > 0 {
		fmt.Fprintf(r, "\nThese flags are those of any Kubernetes API server, and `--help` explains them: %s\n", flagNames(generic))
	}
	if hasOverrides {
		r.WriteString("\n[Kubelet configuration](kubelet-configuration.md) lists the flags that override a field, and `--help` explains them.\n")
	}
}

// originOf returns the first earlier command that has several of the flags, or nil.
func (r *reference) originOf(rows []flagRow) *cobra.Command {
	for _, earlier := range r.written {
		if common, _ := splitRows(rows, flagRows(earlier)); len(common) > 1 {
			return earlier
		}
	}
	return nil
}

func flagNames(rows []flagRow) string {
	var names []string
	for _, row := range rows {
		names = append(names, row.name)
	}
	return strings.Join(names, ", ")
}

func writeTable(w io.Writer, rows []flagRow) {
	var lines []string
	for _, row := range rows {
		lines = append(lines, row.text)
	}
	if len(lines) > 0 {
		slices.Sort(lines)
		fmt.Fprintf(w, "\n| flag | default | meaning |\n|---|---|---|\n%s\n", strings.Join(lines, "\n"))
	}
}

// escape keeps a browser from parsing <root-dir> as markup.
func escape(text string) string { return strings.ReplaceAll(text, "<", "\\<") }

// cell escapes the bars in a table cell.
func cell(text string) string { return strings.ReplaceAll(text, "|", "\\|") }

// exampleLines returns the lines of a command's example, without the two-space indent of the help texts.
func exampleLines(cmd *cobra.Command) (lines []string) {
	for line := range strings.Lines(cmd.Example) {
		lines = append(lines, strings.TrimPrefix(strings.TrimSuffix(line, "\n"), "  "))
	}
	return lines
}
