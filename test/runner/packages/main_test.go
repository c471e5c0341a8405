package main

import (
	"fmt"
	"go/build"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

// nestedModules are the nested modules with tests; test/runner/run runs all tests of each.
var nestedModules = []string{"bench/upstreamkubelet", "runtime/notify", "runtime/git"}

// TestEveryTestIsInATier checks that some layer compiles and runs each test file.
// The tests that the unit layers skip need no check: the smoke layer runs exactly those.
func TestEveryTestIsInATier(t *testing.T) {
	selected := map[string][]string{}
	byTags := map[string][]pkg{}
	for name, l := range layers {
		if byTags[l.tags] == nil {
			all, err := list(t.Context(), l.tags)
			if err != nil {
				t.Fatal(err)
			}
			byTags[l.tags] = all
		}
		selected[name] = l.paths(byTags[l.tags])
	}
	runs := func(file string) bool {
		isNested := slices.ContainsFunc(nestedModules, func(dir string) bool { return strings.HasPrefix(file, dir+"/") })
		for name, l := range layers {
			ctxt := build.Default
			ctxt.BuildTags = strings.Split(l.tags, ",")
			compiled, err := ctxt.MatchFile(filepath.Join(root, path.Dir(file)), path.Base(file))
			if err != nil {
				t.Fatal(err)
			}
			if compiled && (slices.Contains(selected[name], module+path.Dir(file)) || isNested) {
				return true
			}
		}
		return false
	}
	files := 0
	err := fs.WalkDir(os.DirFS(root), ".", func(file string, _ fs.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(file, "_test.go") {
			files++
			if !runs(file) {
				t.Errorf("no layer runs %s: check its build tag; tests tagged full must use package testenv", file)
			}
		}
		return err
	})
	if err != nil || files == 0 {
		t.Errorf("found %d test files: %v", files, err)
	}
}

// TestUnitLayers checks that a package that uses synctest stays out of the layer in which the race
// detector runs on several threads.
func TestUnitLayers(t *testing.T) {
	for want, deps := range map[string][]string{
		"race":     {"testing"},
		"synctest": {"testing", "testing/synctest"},
		"norace":   {"testing", "testing/synctest", registries},
	} {
		var got []string
		for name, l := range layers {
			if l.selects(pkg{path: module + "internal/example", deps: deps}) {
				got = append(got, name)
			}
		}
		if !slices.Equal(got, []string{want}) {
			t.Errorf("a package that links %v is in the layers %v, want %s", deps, got, want)
		}
	}
}

// TestChangedPackages checks which packages lose the race detector, and that each still runs in some layer.
func TestChangedPackages(t *testing.T) {
	for name, test := range map[string]struct {
		deps    []string
		changed string
		want    []string
	}{
		"no clientset":               {nil, "README.md", []string{"race"}},
		"no clientset, synctest":     {[]string{synctest}, "README.md", []string{"synctest"}},
		"nothing has changed":        {[]string{clientset}, "", []string{"norace"}},
		"a subpackage has changed":   {[]string{clientset}, "internal/example/sub/a.go", []string{"norace"}},
		"its code has changed":       {[]string{clientset}, "internal/example/a.go", []string{"norace", "race"}},
		"its testdata has changed":   {[]string{clientset, synctest}, "internal/example/testdata/a/b.txt", []string{"norace", "synctest"}},
		"the API server has changed": {[]string{clientset, registries}, "internal/example/a.go", []string{"norace"}},
	} {
		t.Run(name, func(t *testing.T) {
			all := []pkg{{path: module + "internal/example", deps: test.deps}}
			markChanges(all, []string{test.changed})
			var got []string
			for name, l := range layers {
				if l.selects(all[0]) {
					got = append(got, name)
				}
			}
			slices.Sort(got)
			if !slices.Equal(got, test.want) {
				t.Errorf("got the layers %v, want %v", got, test.want)
			}
		})
	}
}

func TestWideChangeIsLimitedToTheMostChangedPackages(t *testing.T) {
	var all []pkg
	var files []string
	for i := range maxChanged + 2 {
		dir := fmt.Sprintf("internal/p%d", i)
		all = append(all, pkg{path: module + dir, deps: []string{clientset}})
		files = append(files, slices.Repeat([]string{dir + "/a.go"}, i+1)...)
	}
	markChanges(all, files)

	everyPath := layers["norace"].paths(all)
	if got := layers["race"].paths(all); len(everyPath) != len(all) || !slices.Equal(got, everyPath[2:]) {
		t.Errorf("got %v with the race detector and %v without it, want all but the first two, and all", got, everyPath)
	}
}
