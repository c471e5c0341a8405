package treetar

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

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
