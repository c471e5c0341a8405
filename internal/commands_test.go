package internal

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/sourcetext"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// notPrinted lists the files whose text looks like commands, but is not printed for a person to paste.
var notPrinted = []string{
	"linux/latechain/latechain.go",      // input of iptables-restore
	"linux/podnet/firewall.go",          // input of iptables-restore
	"network/serviceproxy/admit.go",     // input of iptables-restore
	"network/serviceproxy/rules.go",     // input of iptables-restore
	"standalone/clusterexport/files.go", // a script with functions and variables, which uses shellword.Quote
}

const (
	// programs are those that messages suggest without quotes. Names that are English verbs too are left out.
	programs = `holdfast[\w-]*|kubectl|systemctl|journalctl|chmod|chown|cp|ctr|crictl|docker|firewall-cmd|mkdir|modprobe|mv|nft|rm|sudo|sysctl|tar|umount`
	// toVariable matches the arguments of an unquoted command, up to one that is not a literal.
	toVariable = `(?: [^\s"(),:;]+)* [^\s"(),:;]*VAR`
)

// programAsSubject matches the beginning of a sentence about a program.
var programAsSubject = regexp.MustCompile(`(?:` + programs + `) (?:has|is) `)

// assembled matches the ways in which a message can have a command with a part that is not a literal.
var assembled = []*regexp.Regexp{
	// Any program in double quotes.
	regexp.MustCompile(`(?:^|[\s(]|VAR)"(?:(?:[a-z/][\w./-]*|VAR) [^"\n]*VAR|VAR [a-z-])`),
	// A known program where a command can begin.
	regexp.MustCompile(`(?:^|: |\(|\| |&& |  |\b(?:run|see|use|with) )(?:` + programs + `)` + toVariable),
	// An option, after the beginning of a command that is elsewhere.
	regexp.MustCompile(`^(?:VAR)? (?:[a-z-]+ )*?--?[a-z][\w-]*(?:[ =]VAR|$)`),
	// An option after a variable, which may hold the beginning of a command.
	regexp.MustCompile(`VAR -[a-zA-Z] |VAR --[a-z-]+[ =]VAR|holdfastVAR[ "]`),
}

// TestCommandsAreBuiltFromWords checks that each printed command is a literal or a [shellword.Line]. The owner pastes
// these commands as root, and less privileged users write the names and paths in them.
func TestCommandsAreBuiltFromWords(t *testing.T) {
	for _, dir := range []string{".", "../cmd"} {
		sourcetext.Walk(t, dir, func(files *token.FileSet, file *ast.File) {
			if slices.Contains(notPrinted, files.Position(file.Pos()).Filename) {
				return
			}
			for _, m := range assembledCommands(file) {
				t.Errorf("%s: build this command with shellword.Command: %s", files.Position(m.Pos), m.Text)
			}
		})
	}
}

// assembledCommands returns the places where a file assembles a command from text.
func assembledCommands(file *ast.File) (found []sourcetext.Message) {
	for _, m := range sourcetext.Messages(file) {
		text := programAsSubject.ReplaceAllString(m.Text, "it has ")
		matches := func(pattern *regexp.Regexp) bool { return pattern.MatchString(text) }
		if !m.IsHelp && slices.ContainsFunc(assembled, matches) {
			found = append(found, m)
		}
	}
	for node := range ast.Preorder(file) {
		if name, ok := node.(*ast.SelectorExpr); ok && types.ExprString(name) == "shellword.Quote" {
			found = append(found, sourcetext.Message{Pos: name.Pos(), Text: "shellword.Quote is for scripts"})
		}
	}
	return found
}

func TestAssembledCommandsAreFound(t *testing.T) {
	for expr, want := range map[string]bool{
		`Sprintf("run \"holdfast start %s\"", name)`:           true,
		`"run \"frobnicate --all " + name + "\" as root"`:      true,
		`Sprintf("run \"%s backup --now\"", command)`:          true,
		`Sprintf("write \"holdfast%s\"", flag)`:                true,
		`Sprintf("it is readable: chmod 600 %s", path)`:        true,
		`Sprintf("see kubectl describe %s/%s", kind, name)`:    true,
		`"holdfast stop " + name`:                              true,
		`command + " restore --claim " + claim`:                true,
		`command + " --overwrite"`:                             true,
		`Sprintf("run: %s patch %s -p '{}'", kubectl, name)`:   true,
		`"kubectl has set " + field`:                           false,
		`"holdfast-" + id`:                                     false,
		`" -n " + namespace`:                                   true,
		`shellword.Quote(name)`:                                true,
		`Sprintf("run %q", shellword.Command("chmod 600", p))`: false,
		`Sprintf("see \"holdfast status\" for %s", name)`:      false,
		`Sprintf("run holdfast down, and remove %s", path)`:    false,
		`Sprintf("set \"replicas: %d\"", n)`:                   false,
		`Sprintf("mount %s: %w", path, err)`:                   false,
		`Sprintf("--timeout %v is not positive", timeout)`:     false,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p; var _ = "+expr, 0)
		testkit.Must(t, err)
		if got := len(assembledCommands(file)) > 0; got != want {
			t.Errorf("%s: got %t, want %t", expr, got, want)
		}
	}
}

// TestRemediesAreNotConverted closes the gap that the type [shellword.Remedy] leaves: a conversion would let free
// text into a remedy with its double quotes.
func TestRemediesAreNotConverted(t *testing.T) {
	for _, dir := range []string{".", "../cmd"} {
		sourcetext.Walk(t, dir, func(files *token.FileSet, file *ast.File) {
			for _, pos := range remedyConversions(file) {
				t.Errorf("%s: build this remedy with shellword.Remedyf", files.Position(pos))
			}
		})
	}
}

// remedyConversions returns the places where a file converts a value to a remedy.
func remedyConversions(file *ast.File) (found []token.Pos) {
	for node := range ast.Preorder(file) {
		if call, ok := node.(*ast.CallExpr); ok && types.ExprString(ast.Unparen(call.Fun)) == "shellword.Remedy" {
			found = append(found, call.Pos())
		}
	}
	return found
}

func TestRemedyConversionsAreFound(t *testing.T) {
	for expr, want := range map[string]bool{
		`Problem{Hint: shellword.Remedy(err.Error())}`: true,
		`shellword.Remedyf("%v", err)`:                 false,
		`[]shellword.Remedy{"correct the file"}`:       false,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p; var _ = "+expr, 0)
		testkit.Must(t, err)
		if got := len(remedyConversions(file)) > 0; got != want {
			t.Errorf("%s: got %t, want %t", expr, got, want)
		}
	}
}

// TestRemediesArePrintedInOnePlace finds a remedy line that is printed without cli.WithRemedy, and so may follow free
// text with its line breaks. The error in apps/request.go is built in the node, and escapes its own line breaks.
func TestRemediesArePrintedInOnePlace(t *testing.T) {
	printers := []string{"cli/escape.go", "apps/request.go"}
	for _, dir := range []string{".", "../cmd"} {
		sourcetext.Walk(t, dir, func(files *token.FileSet, file *ast.File) {
			if slices.Contains(printers, files.Position(file.Pos()).Filename) {
				return
			}
			for node := range ast.Preorder(file) {
				if literal, ok := node.(*ast.BasicLit); ok && strings.Contains(literal.Value, "Remedy:") {
					t.Errorf("%s: print this remedy with cli.WithRemedy", files.Position(literal.Pos()))
				}
			}
		})
	}
}
