package treetar

import (
	"archive/tar"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

func TestLimits(t *testing.T) {
	long := strings.Repeat(strings.Repeat("n", 127)+"/", maxPath/128)
	for name, test := range map[string]struct {
		path string
		want error
	}{
		"deepest":  {strings.Repeat("d/", maxPath/2), nil},
		"too deep": {strings.Repeat("d/", maxPath/2+1), ErrTooDeep},
		"longest":  {"n" + long, nil},
		"too long": {"nn" + long, ErrTooDeep},
	} {
		t.Run(name, func(t *testing.T) {
			tree := Tree{Dir: t.TempDir()}
			must(t, os.MkdirAll(filepath.Join(tree.Dir, test.path), 0o700))

			survey, err := Measure(t.Context(), tree)
			must(t, err)
			_, errScan := Scan(t.Context(), tree, nil)
			errWrite := NewWriter(io.Discard, noProgress).WriteTree(t.Context(), tree, ".")
			for reader, err := range map[string]error{"Measure": survey.TooDeep, "Scan": errScan, "WriteTree": errWrite} {
				if !errors.Is(err, test.want) {
					t.Errorf("%s: got %v, want %v", reader, err, test.want)
				}
			}
		})
	}
}

// A chain is a Stream of nested directories. It measures the heap at its end, when all of them are open.
type chain struct {
	io.Reader
	name, path string
	left       int
	heap       int64
}

func (c *chain) Next() (*tar.Header, error) {
	if c.left == 0 {
		c.heap = liveHeap()
		return nil, io.EOF
	}
	c.left--
	c.path += c.name + "/"
	records := map[string]string{"path": c.path}
	return &tar.Header{Typeflag: tar.TypeDir, Name: c.path, Mode: 0o700, Uid: os.Getuid(), Gid: os.Getgid(), PAXRecords: records}, nil
}

func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// An archive may be from tar, or from a release without the limits.
func TestTreeBeyondTheLimitsIsExtractedInLittleMemory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "tree")
	must(t, os.Mkdir(dir, 0o700))
	t.Cleanup(func() { must(t, filetree.Remove(dir)) })
	stream := &chain{name: strings.Repeat("n", 255), left: 500} // Its paths have 32 MB together.

	before := liveHeap()
	_, err := Extract(t.Context(), stream, dir, noProgress)
	must(t, err)
	if used := stream.heap - before; used > 8<<20 {
		t.Errorf("the extraction holds %d bytes", used)
	}
}

func TestSharedPrefix(t *testing.T) {
	for _, test := range []struct{ a, b, want string }{
		{"a/b", "a/b", "a/b"},
		{"a/b", "a/b/c", "a/b"},
		{"a/b", "a/bc", "a"},
		{"a/bc/d", "a/bd/d", "a"},
		{".", ".a", ""},
		{"", "a", ""},
	} {
		if got := test.a[:sharedPrefix(test.a, test.b)]; got != test.want {
			t.Errorf("%q and %q share %q, want %q", test.a, test.b, got, test.want)
		}
	}
}
