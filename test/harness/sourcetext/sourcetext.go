// Package sourcetext finds the messages in Go source, for the tests that check the commands in them.
package sourcetext

import (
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

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Variable stands for a part of a message that is not a literal.
const Variable = "VAR"

// Walk calls visit with each Go file below dir, except tests.
func Walk(t testing.TB, dir string, visit func(files *token.FileSet, file *ast.File)) {
	t.Helper()
	files := token.NewFileSet()
	testkit.Must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err == nil {
			visit(files, file)
		}
		return err
	}))
}

// A Message is a string literal or a concatenation.
type Message struct {
	Pos token.Pos
	// Text has [Variable] in place of each formatting verb, and of each operand that is not a literal.
	Text string
	// IsHelp is set in the help of a command or a flag.
	IsHelp bool
}

// verb matches a formatting verb.
var verb = regexp.MustCompile(`%(\[\d+\])?[.\d]*[sqvdw]`)

// Messages returns the messages in a file.
func Messages(file *ast.File) (messages []Message) {
	var visit func(node ast.Node, isHelp bool)
	visit = func(root ast.Node, isHelp bool) {
		ast.Inspect(root, func(node ast.Node) bool {
			if !isHelp && isHelpText(node) {
				visit(node, true)
				return false
			}
			if expr, ok := node.(ast.Expr); ok {
				if text, others := Flatten(expr); text != Variable {
					messages = append(messages, Message{expr.Pos(), verb.ReplaceAllString(text, Variable), isHelp})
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

// Flatten returns the text of a concatenation, and the operands in it that are not string literals.
func Flatten(expr ast.Expr) (text string, others []ast.Expr) {
	if literal, ok := expr.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		text, _ = strconv.Unquote(literal.Value) // The parser has accepted it.
		return text, nil
	}
	sum, ok := expr.(*ast.BinaryExpr)
	if !ok || sum.Op != token.ADD {
		return Variable, []ast.Expr{expr}
	}
	left, leftOthers := Flatten(sum.X)
	right, rightOthers := Flatten(sum.Y)
	return left + right, slices.Concat(leftOthers, rightOthers)
}
