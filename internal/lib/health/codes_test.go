package health

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

//go:generate go test -count=1 -run ^TestCodesAreDocumented$ . -update

var update = flag.Bool("update", false, "rewrite the list of codes")

const (
	page       = "../../../docs/troubleshooting.md"
	listBegins = `<!-- Generated from internal/lib/health/codes_*.go by "go generate ./internal/lib/health". Do not edit. -->` + "\n"
	listEnds   = "<!-- End of the generated list. -->\n"
)

// TestCodesAreDocumented checks that the troubleshooting page lists every code with its comment.
func TestCodesAreDocumented(t *testing.T) {
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(text), listBegins)
	got, after, found := strings.Cut(rest, listEnds)
	if !found {
		t.Fatalf("%s lacks the comments around the list", page)
	}
	want := "\n| code | meaning |\n|---|---|\n" + strings.Join(codeRows(t), "") + "\n"
	if *update {
		if err := os.WriteFile(page, []byte(before+listBegins+want+listEnds+after), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("the list of codes is out of date (go generate ./internal/lib/health):\n%s", diff)
	}
}

// codeRows returns a table row for each code, sorted.
func codeRows(t *testing.T) []string {
	t.Helper()
	paths, err := filepath.Glob("codes_*.go")
	if err != nil {
		t.Fatal(err)
	}
	var rows []string
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			group, ok := decl.(*ast.GenDecl)
			if !ok || group.Tok != token.CONST {
				continue
			}
			for _, spec := range group.Specs {
				constant := spec.(*ast.ValueSpec)
				if !group.Lparen.IsValid() {
					constant.Doc = group.Doc
				}
				rows = append(rows, codeRow(t, constant))
			}
		}
	}
	slices.Sort(rows)
	return rows
}

func codeRow(t *testing.T, constant *ast.ValueSpec) string {
	t.Helper()
	name := constant.Names[0].Name
	if value, ok := constant.Values[0].(*ast.BasicLit); !ok || value.Value != strconv.Quote(name) {
		t.Errorf("the value of %s must be its name", name)
	}
	meaning := strings.Join(strings.Fields(constant.Doc.Text()), " ")
	if meaning == "" {
		t.Errorf("%s needs a comment that explains it to users", name)
	}
	if rest, ok := strings.CutPrefix(meaning, name+" means that "); ok {
		meaning = rest
		if !strings.HasPrefix(rest, "containerd") {
			meaning = strings.ToUpper(rest[:1]) + rest[1:]
		}
	}
	return fmt.Sprintf("| `%s` | %s |\n", name, strings.NewReplacer("|", `\|`, "<", `\<`).Replace(meaning))
}
