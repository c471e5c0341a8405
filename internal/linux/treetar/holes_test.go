package treetar

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

func TestRestoreHoles(t *testing.T) {
	const size = 8*copyBuffer + 10
	content := make([]byte, size)
	for _, offset := range []int{holeSize, 3*holeSize - 1, 4 * holeSize, copyBuffer - 1, copyBuffer, 5*copyBuffer + 7, size - 1} {
		content[offset] = 1
	}

	for name, test := range map[string]struct {
		original  Usage
		wantHoles bool
	}{
		"the original had holes":        {Usage{Space: 8 * blockSize}, true},
		"the original was preallocated": {Usage{Space: size + 2*blockSize}, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir, err := openTop(t.TempDir())
			must(t, err)
			defer dir.Close()
			file := filepath.Join(dir.Name(), "file")
			must(t, os.WriteFile(file, content, 0o600), os.Link(file, file+".twin"))
			must(t, unix.Chmod(file, 0o4750), os.Chtimes(file, time.Time{}, time.Unix(1e9, 5)))
			if os.Geteuid() == 0 {
				netRaw := [20]byte{0: 1, 3: 2, 5: 1 << (unix.CAP_NET_RAW - 8)}
				must(t, unix.Setxattr(file, "security.capability", netRaw[:], 0))
			}
			describe := func() *record {
				e, err := newEntry(node{dir, "file"}, "file")
				must(t, err)
				r, err := newRecord(e)
				must(t, err)
				return r
			}
			before := describe()

			must(t, RestoreHoles(t.Context(), dir.Name(), test.original))

			after := describe()
			if hasHoles := after.allocated <= 16*blockSize; hasHoles != test.wantHoles {
				t.Errorf("the file takes %d of %d bytes", after.allocated, size)
			}
			if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, content) {
				t.Errorf("the content has changed: %v", err)
			}
			before.allocated, before.changed = after.allocated, after.changed
			if diff := cmp.Diff(after, before, cmp.AllowUnexported(record{}, stamp{})); diff != "" {
				t.Errorf("the attributes have changed:\n%s", diff)
			}
		})
	}
}
