package internal

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// statementRules are the rules for statements that no linter checks. Each returns what is wrong with a
// node, or "".
var statementRules = []func(ast.Node) string{assignsSeveralFields, mixesAndWithOr, assignsInIf}

// constructorList is the file that creates the components of a node. It reads best with one line for
// each component, so the rules do not apply to it.
const constructorList = "standalone/node.go"

// TestStatements applies statementRules to the product's code.
func TestStatements(t *testing.T) {
	files := token.NewFileSet()
	check := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		if path == constructorList {
			return nil
		}
		file, err := parser.ParseFile(files, path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil || ast.IsGenerated(file) {
			return err
		}
		for node := range ast.Preorder(file) {
			for _, rule := range statementRules {
				if problem := rule(node); problem != "" {
					t.Errorf("%s: %s", files.Position(node.Pos()), problem)
				}
			}
		}
		return nil
	}
	for _, dir := range []string{".", "../cmd", "../runtime", "../hack"} {
		if err := filepath.WalkDir(dir, check); err != nil {
			t.Fatal(err)
		}
	}
}

// assignsSeveralFields rejects "a.x, a.y = 1, 2". It allows a swap, and the results of one call.
func assignsSeveralFields(node ast.Node) string {
	assign, ok := node.(*ast.AssignStmt)
	if !ok || len(assign.Rhs) < 2 {
		return ""
	}
	same := func(a, b ast.Expr) bool { return types.ExprString(a) == types.ExprString(b) }
	if same(assign.Lhs[0], assign.Rhs[1]) && same(assign.Lhs[1], assign.Rhs[0]) {
		return ""
	}
	isField := func(e ast.Expr) bool {
		_, ok := e.(*ast.SelectorExpr)
		return ok
	}
	if slices.ContainsFunc(assign.Lhs, isField) {
		return "assign each field in a statement of its own"
	}
	return ""
}

// mixesAndWithOr rejects "a || b && c".
func mixesAndWithOr(node ast.Node) string {
	or, ok := node.(*ast.BinaryExpr)
	if !ok || or.Op != token.LOR {
		return ""
	}
	for _, operand := range []ast.Expr{or.X, or.Y} {
		if and, ok := operand.(*ast.BinaryExpr); ok && and.Op == token.LAND {
			return "name the parts of a condition that mixes && and ||, or put them in brackets"
		}
	}
	return ""
}

// assignsInIf rejects "if a.x, err = f(); err != nil", which hides a change of outer state in a
// condition. It allows declarations, and an assignment to err alone.
func assignsInIf(node ast.Node) string {
	statement, ok := node.(*ast.IfStmt)
	if !ok {
		return ""
	}
	assign, ok := statement.Init.(*ast.AssignStmt)
	if !ok || assign.Tok == token.DEFINE {
		return ""
	}
	for _, target := range assign.Lhs {
		name := types.ExprString(target)
		if name != "err" && name != "_" {
			return "assign " + name + " in a statement before the if"
		}
	}
	return ""
}
