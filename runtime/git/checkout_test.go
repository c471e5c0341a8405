package main

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/storage/memory"
)

// TestInvalidTrees has trees that git's own commands do not create. Package gitrepo tests the others,
// with a real server.
func TestInvalidTrees(t *testing.T) {
	objects := memory.NewStorage()
	store := func(kind plumbing.ObjectType, content string) plumbing.Hash {
		var o plumbing.MemoryObject
		o.SetType(kind)
		_, _ = o.Write([]byte(content)) // it is in memory
		hash, err := objects.SetEncodedObject(&o)
		if err != nil {
			t.Fatal(err)
		}
		return hash
	}
	entry := func(mode, name string, hash plumbing.Hash) string {
		return mode + " " + name + "\x00" + string(hash[:])
	}
	file := store(plumbing.BlobObject, "text")
	up := store(plumbing.BlobObject, "..")
	dir := store(plumbing.TreeObject, entry("100644", "escaped", file))
	doubled := dir
	for range 20 {
		doubled = store(plumbing.TreeObject, entry("40000", "a", doubled)+entry("40000", "b", doubled))
	}

	for name, tree := range map[string]plumbing.Hash{
		"a name with a slash":            store(plumbing.TreeObject, entry("100644", "../escaped", file)),
		"the parent directory":           store(plumbing.TreeObject, entry("40000", "..", dir)),
		"git's directory":                store(plumbing.TreeObject, entry("40000", ".GIT", dir)),
		"a link and a directory at once": store(plumbing.TreeObject, entry("120000", "a", up)+entry("40000", "a", dir)),
		"a million files":                doubled,
	} {
		parent := t.TempDir()
		selected, err := selectPaths(objects, tree, []string{"."}, 100, nil)
		if err == nil {
			_, err = checkOut(objects, selected, filepath.Join(parent, "checkout"))
		}
		if _, ok := errors.AsType[rejection](err); !ok {
			t.Errorf("%s: got %v, want a rejection", name, err)
		}
		if entries, _ := os.ReadDir(parent); len(entries) > 1 {
			t.Errorf("%s: got %v beside the checkout", name, entries)
		}
	}
}
