package treetar

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestHolesAreMeasuredAndBounded(t *testing.T) {
	const size = 1 << 30
	tree := Tree{Dir: t.TempDir(), MaxHoles: size}
	file := filepath.Join(tree.Dir, "sparse")
	must(t, os.WriteFile(file, nil, 0o600), os.Truncate(file, size), os.Link(file, file+"-link"))
	survey, err := Measure(t.Context(), tree)
	must(t, err, NewWriter(io.Discard, noProgress).WriteTree(t.Context(), tree, "."))
	if survey.Holes != size {
		t.Errorf("got %d bytes of holes, want %d", survey.Holes, size)
	}

	must(t, os.Truncate(file, size+1))
	if err := NewWriter(io.Discard, noProgress).WriteTree(t.Context(), tree, "."); !errors.Is(err, errTooSparse) {
		t.Errorf("got %v, want errTooSparse", err)
	}
}

func TestStreamResumesAfterAFailure(t *testing.T) {
	const data = 2*copyBuffer + 1
	for name, test := range map[string]struct {
		hole  int64
		xattr string
	}{
		"a file shrinks":        {},
		"a sparse file shrinks": {hole: 1 << 20},
		"a header is too long":  {xattr: strings.Repeat("x", 2<<20)},
	} {
		t.Run(name, func(t *testing.T) {
			f, err := os.Create(filepath.Join(t.TempDir(), "file"))
			must(t, err)
			defer f.Close()
			_, err = f.WriteAt(bytes.Repeat([]byte("x"), data), test.hole)
			must(t, err)

			var stream bytes.Buffer
			w := NewWriter(&stream, func(int64) { must(t, f.Truncate(0)) })
			h := &tar.Header{Typeflag: tar.TypeReg, Name: "file", Size: test.hole + data, PAXRecords: map[string]string{xattrPrefix + "user.a": test.xattr}}
			if w.WriteFile(t.Context(), h, f) == nil {
				t.Fatal("the file was written")
			}
			must(t, w.Resume(t.Context()))
			must(t, w.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: "next"}), w.Close())

			for r := tar.NewReader(&stream); h.Name != "next"; {
				h, err = r.Next()
				must(t, err)
			}
		})
	}
}
