package kubeletconfig

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"k8s.io/kubelet/config/v1beta1"
)

// TestHonouredFieldsAreRead checks that some code reads each supported field and each flag without
// a field: its name, qualified by its parent's, must appear in a selector in the packages that
// build a node.
func TestHonouredFieldsAreRead(t *testing.T) {
	read := map[string]bool{}
	for _, dir := range []string{"clusternode", "kubelet", "cli/kubeletcmd"} {
		selected(t, filepath.Join("..", "..", dir), read)
	}
	for _, r := range rules {
		switch {
		case !r.supported():
			continue
		case r.field == "featureGates" || r.field == "mergeDefaultEvictionSettings":
			continue // Load implements these
		}
		of, name := reflect.TypeFor[v1beta1.KubeletConfiguration](), ""
		for step := range strings.SplitSeq(r.field, ".") {
			if name != "" {
				name += "."
			}
			name += goName(of, step)
			of, _ = fieldType(of, step)
		}
		if steps := strings.Split(name, "."); !read[strings.Join(steps[max(0, len(steps)-2):], ".")] {
			t.Errorf("no code reads %s (%s): implement it, or mark it as unsupported in rules", r.field, name)
		}
	}
	for f := range reflect.TypeFor[Flags]().Fields() {
		if f.IsExported() && f.Name != "ConfigFile" && f.Name != "ConfigDir" && f.Name != "Origin" && !read[f.Name] {
			t.Errorf("no code reads Flags.%s: implement it, or add the flag to unusedFlags", f.Name)
		}
	}
}

// goName returns the Go name of the struct field with the given JSON name.
func goName(of reflect.Type, name string) string {
	for f := range of.Fields() {
		if tag, _, _ := strings.Cut(f.Tag.Get("json"), ","); tag == name {
			return f.Name
		}
	}
	return name
}

// selected collects the selectors in the non-test Go files under dir, as NAME and as PARENT.NAME.
func selected(t *testing.T, dir string, names map[string]bool) {
	t.Helper()
	files := token.NewFileSet()
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		// Loading and validating a field does not honour it; building TLS options from it does.
		if filepath.Base(filepath.Dir(path)) == "kubeletconfig" && filepath.Base(path) != "tlsoptions.go" {
			return nil
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok {
				names[s.Sel.Name] = true
				if before, ok := s.X.(*ast.SelectorExpr); ok {
					names[before.Sel.Name+"."+s.Sel.Name] = true
				}
			}
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
