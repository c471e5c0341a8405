package holdfastcmd

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	kubectl "k8s.io/kubectl/pkg/cmd"
)

// variable stands for a part of a message that is known only at run time.
const variable = "VAR"

var (
	// verb matches a formatting verb.
	verb = regexp.MustCompile(`%(\[\d+\])?[.\d]*[sqvdw]`)
	// printedCommand matches a command in quotes, or one that ends a message because it has quotes of its own. In
	// place of "holdfast", a quoted command may begin with a variable that has the name and the root directory.
	printedCommand = regexp.MustCompile(`"(?:sudo )?(?:holdfast|(` + variable + `))(?:` + variable + `)? ([a-z-][^"]*)"|` + "`holdfast ([^`]+)`" + `|: holdfast ([^\n]+)$`)
	exampleCommand = regexp.MustCompile(`(?:^|[\s(])holdfast ([^\n]+)`)
	// shellWord matches a word with its quotes.
	shellWord = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|\S)+`)
	// placeholder matches a value that the program or the reader fills in.
	placeholder = regexp.MustCompile(`[A-Z]{2,}|\$`)
)

// TestPrintedCommandsParse checks each command in an error, a hint or a remedy against the real commands: its
// subcommands, flags and number of arguments. A help text may also mention a command without its arguments.
func TestPrintedCommandsParse(t *testing.T) {
	files, found := token.NewFileSet(), 0
	err := filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, m := range messagesOf(file) {
			for _, line := range commandsIn(m.text) {
				found++
				if err := parseCommandLine(newCommand(), line, m.isHelp); err != nil {
					t.Errorf("%s: holdfast %s: %v", files.Position(m.pos), line, err)
				}
			}
		}
		return nil
	})
	if err != nil || found < 200 {
		t.Fatalf("found %d commands: %v", found, err)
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
		"stop VARVAR":                      true,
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

// A message is a string literal or a concatenation.
type message struct {
	pos    token.Pos
	text   string
	isHelp bool
}

func messagesOf(file *ast.File) (messages []message) {
	var visit func(node ast.Node, isHelp bool)
	visit = func(root ast.Node, isHelp bool) {
		ast.Inspect(root, func(node ast.Node) bool {
			if !isHelp && isHelpText(node) {
				visit(node, true)
				return false
			}
			if expr, ok := node.(ast.Expr); ok {
				if text, others := flatten(expr); text != variable {
					messages = append(messages, message{expr.Pos(), verb.ReplaceAllString(text, variable), isHelp})
					for _, other := range others {
						visit(other, isHelp)
					}
					return false
				}
			}
			return true
		})
	}
	visit(file, false)
	return messages
}

var (
	helpName   = regexp.MustCompile(`^(Short|Long|Example)$|(Help|Usage)$`)
	flagMethod = regexp.MustCompile(`Var(P)?$|^(String|Bool|Int)P?$`)
)

// isHelpText reports whether a node defines the help of a command or a flag.
func isHelpText(node ast.Node) bool {
	switch node := node.(type) {
	case *ast.KeyValueExpr:
		key, ok := node.Key.(*ast.Ident)
		return ok && helpName.MatchString(key.Name)
	case *ast.ValueSpec:
		return helpName.MatchString(node.Names[0].Name)
	case *ast.CallExpr:
		method, ok := node.Fun.(*ast.SelectorExpr)
		return ok && len(node.Args) >= 3 && flagMethod.MatchString(method.Sel.Name)
	default:
		return false
	}
}

// flatten returns the text of a concatenation, and the operands in it that are not string literals.
func flatten(expr ast.Expr) (text string, others []ast.Expr) {
	if literal, ok := expr.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		text, _ = strconv.Unquote(literal.Value) // The parser has accepted it.
		return text, nil
	}
	sum, ok := expr.(*ast.BinaryExpr)
	if !ok || sum.Op != token.ADD {
		return variable, []ast.Expr{expr}
	}
	left, leftOthers := flatten(sum.X)
	right, rightOthers := flatten(sum.Y)
	return left + right, slices.Concat(leftOthers, rightOthers)
}

// commandsIn returns the arguments of each command of holdfast in a message.
func commandsIn(text string) (lines []string) {
	for _, match := range printedCommand.FindAllStringSubmatch(text, -1) {
		line := cmp.Or(match[2:]...)
		if match[1] != "" {
			// The variable may be any program, so only the name of a command counts.
			if cmd, _, err := newCommand().Find(strings.Fields(line)); err != nil || !cmd.HasParent() {
				continue
			}
		}
		lines = append(lines, line)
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
		// A variable at the end of a word is an optional flag, such as that of the root directory.
		if stem := strings.TrimSuffix(word, variable); regexp.MustCompile(`[a-z]$`).MatchString(stem) {
			word = stem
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
