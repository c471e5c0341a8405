package instance

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func findEntry(path string) (entry, bool) {
	i := slices.IndexFunc(layout, func(e entry) bool { return e.path == path })
	if i < 0 {
		return entry{}, false
	}
	return layout[i], true
}

func TestLayoutIsConsistent(t *testing.T) {
	for _, e := range layout {
		if e.backup == 0 || e.restore == 0 || e.uninstall == 0 {
			t.Errorf("%s lacks a rule", e.path)
		}
		if first, _ := findEntry(e.path); first != e {
			t.Errorf("%s is listed twice", e.path)
		}
		isArchived := e.backup == backupCopies || e.backup == backupSpecial
		if isArchived && e.restore != restoreReplaces && e.restore != restoreEdits {
			t.Errorf("%s is backed up, but not restored", e.path)
		}

		parent, hasParent := findEntry(filepath.Dir(e.path))
		if e.backup == backupWithParent && parent.backup != backupCopies {
			t.Errorf("%s is not in a directory that is backed up", e.path)
		}
		isParentRemoved := hasParent && parent.uninstall != uninstallRetains
		if isParentRemoved != (e.uninstall == uninstallRemovesWithParent) {
			t.Errorf("%s and its directory disagree about the uninstall", e.path)
		}
	}
}

func TestUninstallCanBeRepeated(t *testing.T) {
	trees := UninstalledTrees()
	if last := trees[len(trees)-1]; last != "state" {
		t.Errorf("the last tree is %s, want the one with the settings", last)
	}
	files := UninstalledFiles()
	if last := files[len(files)-1]; last != IdentityFile {
		t.Errorf("the last file is %s, want the identity", last)
	}
}

func TestReplacedState(t *testing.T) {
	want := []string{IdentityFile, "etcd", RestoredImages, "pki", "state", "containerd", "kubelet"}
	if diff := cmp.Diff(want, ReplacedState()); diff != "" {
		t.Errorf("ReplacedState (-want +got):\n%s", diff)
	}
}

func TestPurgedPaths(t *testing.T) {
	root := t.TempDir()
	var want []string
	for _, name := range []string{KeyFile, "images", "manifests", "replaced-20270105T000000Z", "snapshots", "volumes"} {
		want = append(want, filepath.Join(root, name))
	}
	spared := []string{filepath.Join(root, "disk-records"), filepath.Join(root, "photos"), filepath.Join(root, IdentityFile)}
	for _, path := range slices.Concat(want, spared) {
		if err := os.Mkdir(path, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := PurgedPaths(root); err != nil || !slices.Equal(got, want) {
		t.Errorf("PurgedPaths = %q, %v; want %q", got, err, want)
	}
}

func TestReplacedDirsAreOfOneNode(t *testing.T) {
	dir := t.TempDir()
	in := &Instance{Root: filepath.Join(dir, "node[1]")}
	own := in.Path("replaced-20270105T000000Z")
	for _, path := range []string{own, filepath.Join(dir, "node1", "replaced-20270106T000000Z")} {
		if err := os.MkdirAll(path, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	got, err := in.ReplacedDirs()
	if err != nil || !slices.Equal(got, []string{own}) {
		t.Errorf("ReplacedDirs = %q, %v; want %s", got, err, own)
	}
}

// TestLayoutIsComplete fails if the source code names an entry of the root directory that the table lacks.
func TestLayoutIsComplete(t *testing.T) {
	fset := token.NewFileSet()
	files := parseSources(t, fset, "..", "../../standalone", "../../apps", "../../backup", "../../network", "../../cli/holdfastcmd", "../../runtimehost")
	constants := stringConstants(files)

	found := 0
	for _, file := range files {
		for node := range ast.Preorder(file) {
			name, ok := stringValue(rootEntryOf(node, file.Name.Name), file.Name.Name, constants)
			if !ok {
				continue
			}
			found++
			_, isListed := findEntry(topLevel(name))
			if !isListed && name != ReplacedPrefix {
				t.Errorf("%s: add %q to the table in layout.go", fset.Position(node.Pos()), topLevel(name))
			}
		}
	}
	if found < len(layout) {
		t.Errorf("found only %d paths in the root directory: has the way to build them changed?", found)
	}
}

var (
	instancePath = regexp.MustCompile(`(^|\.)(in|Instance|Node|staged)\.Path$`)
	rootDir      = regexp.MustCompile(`(\.Root|\.RootDir|^rootDir)$`)
)

// rootEntryOf returns NAME if a node is in.Path(NAME, ...) or filepath.Join(ROOT, NAME, ...), and otherwise nil.
func rootEntryOf(node ast.Node, pkg string) ast.Expr {
	call, ok := node.(*ast.CallExpr)
	if !ok || len(call.Args) == 0 {
		return nil
	}
	function := types.ExprString(call.Fun)
	if instancePath.MatchString(function) {
		return call.Args[0]
	}
	if function != "filepath.Join" || len(call.Args) < 2 {
		return nil
	}
	dir := types.ExprString(call.Args[0])
	isRootVariable := dir == "root" && pkg != "runtimehost" // There, it names the root of the cgroups.
	if isRootVariable || rootDir.MatchString(dir) {
		return call.Args[1]
	}
	return nil
}

// stringValue returns the value of a string literal, or of a constant that is named in the package pkg.
func stringValue(expr ast.Expr, pkg string, constants map[string]string) (value string, ok bool) {
	switch expr := expr.(type) {
	case *ast.BasicLit:
		value, err := strconv.Unquote(expr.Value)
		return value, err == nil
	case *ast.Ident:
		value, ok = constants[pkg+"."+expr.Name]
	case *ast.SelectorExpr:
		value, ok = constants[types.ExprString(expr)]
	}
	return value, ok
}

// stringConstants returns the constants that are string literals, by PACKAGE.NAME.
func stringConstants(files []*ast.File) map[string]string {
	constants := map[string]string{}
	for _, file := range files {
		for node := range ast.Preorder(file) {
			spec, ok := node.(*ast.ValueSpec)
			if !ok {
				continue
			}
			for i, expr := range spec.Values {
				if value, ok := stringValue(expr, "", nil); ok {
					constants[file.Name.Name+"."+spec.Names[i].Name] = value
				}
			}
		}
	}
	return constants
}

func parseSources(t *testing.T, fset *token.FileSet, dirs ...string) (files []*ast.File) {
	t.Helper()
	parse := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		files = append(files, file)
		return err
	}
	for _, dir := range dirs {
		if err := filepath.WalkDir(dir, parse); err != nil {
			t.Fatal(err)
		}
	}
	return files
}
