package holdfastcmd

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	kubectl "k8s.io/kubectl/pkg/cmd"

	"github.com/holdfast-dev/holdfast/test/harness/sourcetext"
)

const variable = sourcetext.Variable

var (
	// printedCommand matches a literal command in quotes, or one that ends a message.
	printedCommand = regexp.MustCompile(`"(?:sudo )?holdfast ([a-z-][^"]*)"|` + "`holdfast ([^`]+)`" + `|: holdfast ([^\n]+)$`)
	exampleCommand = regexp.MustCompile(`(?:^|[\s(])holdfast ([^\n]+)`)
	// shellWord matches a word with its quotes.
	shellWord = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|\S)+`)
	// placeholder matches a value that the program or the reader fills in.
	placeholder = regexp.MustCompile(`[A-Z]{2,}|\$`)
)

// TestPrintedCommandsParse checks each command in an error, a hint or a remedy against the real commands: its
// subcommands, flags and number of arguments. A help text may also mention a command without its arguments.
func TestPrintedCommandsParse(t *testing.T) {
	count := 0
	sourcetext.Walk(t, "../..", func(files *token.FileSet, file *ast.File) {
		check := func(pos token.Pos, line string, isMention bool) {
			count++
			if err := parseCommandLine(newCommand(), line, isMention); err != nil {
				t.Errorf("%s: holdfast %s: %v", files.Position(pos), line, err)
			}
		}
		builtCommands(file, check)
		for _, m := range sourcetext.Messages(file) {
			for _, line := range commandsIn(m.Text) {
				check(m.Pos, line, m.IsHelp)
			}
		}
	})
	if count < 200 {
		t.Fatalf("found only %d commands", count)
	}
}

func TestExamplesParse(t *testing.T) {
	var check func(*cobra.Command)
	check = func(cmd *cobra.Command) {
		for line := range strings.Lines(strings.ReplaceAll(cmd.Example, "\\\n", "")) {
			line, _, _ = strings.Cut(line, " # ")
			for _, part := range regexp.MustCompile(` (\||&&) `).Split(line, -1) {
				if match := exampleCommand.FindStringSubmatch(part); match != nil {
					if err := parseCommandLine(newCommand(), match[1], false); err != nil {
						t.Errorf("the example of %s: holdfast %s: %v", cmd.CommandPath(), match[1], err)
					}
				}
			}
		}
		for _, sub := range cmd.Commands() {
			check(sub)
		}
	}
	check(newCommand())
}

func TestParseCommandLineFindsMistakes(t *testing.T) {
	for line, isValid := range map[string]bool{
		"stop VAR":                         true,
		"wait --timeout VAR":               true,
		"--root-dir VAR kubectl get pods":  true,
		"stop":                             false,
		"stop a b":                         false,
		"halt VAR":                         false,
		"image frobnicate":                 false,
		"status --frobnicate":              false,
		"status -o xml":                    false,
		"status --ready --past":            false,
		"kubectl frobnicate":               false,
		"kubectl scale VAR --frobnicate=0": false,
	} {
		if err := parseCommandLine(newCommand(), line, false); (err == nil) != isValid {
			t.Errorf("%s: got %v, want valid: %t", line, err, isValid)
		}
	}
}

// builtCommands calls found with the arguments of each command of holdfast that a file builds with package shellword.
// A command that is assigned or returned is a mention, because it may get its arguments later.
func builtCommands(file *ast.File, found func(pos token.Pos, line string, isMention bool)) {
	seen := map[ast.Expr]bool{}
	ast.PreorderStack(file, nil, func(node ast.Node, stack []ast.Node) bool {
		call, ok := node.(*ast.CallExpr)
		if !ok || seen[call] {
			return true
		}
		words := wordsOf(call, seen)
		if len(words) > 1 && words[0] == "holdfast" && words[1] != variable {
			_, isAssigned := stack[len(stack)-1].(*ast.AssignStmt)
			_, isReturned := stack[len(stack)-1].(*ast.ReturnStmt)
			found(call.Pos(), strings.Join(words[1:], " "), isAssigned || isReturned)
		}
		return true
	})
}

// wordsOf returns the words of a chain of calls that builds a command, or nil. It adds those calls to seen.
func wordsOf(expr ast.Expr, seen map[ast.Expr]bool) []string {
	call, ok := expr.(*ast.CallExpr)
	if !ok || call.Ellipsis.IsValid() {
		return nil
	}
	var args []string
	for _, arg := range call.Args {
		text, _ := sourcetext.Flatten(arg)
		args = append(args, text)
	}

	var words []string
	switch name := types.ExprString(call.Fun); {
	case name == "shellword.Command":
		words = args
	case name == "suggest":
		words = append([]string{"holdfast"}, args[1:]...)
	case strings.HasSuffix(name, ".Holdfast"):
		words = append([]string{"holdfast"}, args...)
	case strings.HasSuffix(name, ".WithRootDir"):
		words = wordsOf(call.Args[0], seen)
	case strings.HasSuffix(name, ".Arg"), strings.HasSuffix(name, ".Flag"):
		if words = wordsOf(call.Fun.(*ast.SelectorExpr).X, seen); words == nil {
			return nil
		}
		words = append(words, args...)
	default:
		return nil
	}
	seen[call] = true
	return strings.Fields(strings.ReplaceAll(strings.Join(words, " "), "= ", "="))
}

// commandsIn returns the arguments of each command of holdfast in a message.
func commandsIn(text string) (lines []string) {
	for _, match := range printedCommand.FindAllStringSubmatch(text, -1) {
		lines = append(lines, cmp.Or(match[1:]...))
	}
	return lines
}

// parseCommandLine returns why a command would reject the words of a line. If isMention is set, arguments and
// the value of the last flag may be missing.
func parseCommandLine(root *cobra.Command, line string, isMention bool) error {
	var words []string
	for _, word := range shellWord.FindAllString(line, -1) {
		if slices.Contains([]string{"|", ">", "<", "&&"}, word) {
			break
		}
		words = append(words, strings.Trim(word, `'"`))
	}

	root.InitDefaultCompletionCmd()
	cmd, rest, err := root.Find(words)
	if err != nil {
		return err
	}
	if cmd.Name() == "kubectl" && cmd.HasParent() {
		return parseKubectl(words[slices.Index(words, "kubectl")+1:])
	}
	if cmd.DisableFlagParsing {
		return nil // The arguments are those of another program.
	}

	err = parseFlags(cmd, rest)
	args := cmd.Flags().Args()
	switch {
	case isMention && err != nil && strings.Contains(err.Error(), "flag needs an argument"):
		return nil
	case err != nil:
		return err
	case cmd.Flags().Changed("help"), isMention && len(args) == 0:
		return nil
	}
	if err := cmd.ValidateArgs(args); err != nil {
		return err
	}
	if err := cmd.ValidateRequiredFlags(); err != nil {
		return err
	}
	return cmd.ValidateFlagGroups()
}

// parseKubectl checks only subcommands and flags, because kubectl validates its arguments when it runs.
func parseKubectl(words []string) error {
	if len(words) == 0 || words[0] == variable {
		return nil
	}
	cmd, rest, err := kubectl.NewKubectlCommand(kubectl.KubectlOptions{}).Find(words)
	if err != nil {
		return err
	}
	if !cmd.HasParent() {
		return fmt.Errorf("kubectl has no command %q", words[0])
	}
	return parseFlags(cmd, rest)
}

func parseFlags(cmd *cobra.Command, words []string) error {
	cmd.InitDefaultHelpFlag() // This also adds the inherited flags.
	return cmd.Flags().ParseAll(words, func(flag *pflag.Flag, value string) error {
		if placeholder.MatchString(value) {
			flag.Changed = true
			return nil
		}
		return cmd.Flags().Set(flag.Name, value)
	})
}
