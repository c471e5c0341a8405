package diskselector

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestFrozenSelectorLinksNoNewDisk(t *testing.T) {
	testenv.Need(t, "root")
	old, added := disktest.Loop(t, 8<<20).Path, disktest.Loop(t, 8<<20).Path
	dir := t.TempDir()
	linker := NewLinker(diskprobe.New(), func(string) bool { return false }, func(message string) { t.Error(message) })
	wantLinks := func(s Selector, devices ...string) {
		t.Helper()
		testkit.Must(t, linker.Sync(&s, dir, dir))
		entries, err := os.ReadDir(dir)
		testkit.Must(t, err)
		got, want := map[uint64]bool{}, map[uint64]bool{}
		for _, e := range entries {
			got[deviceAt(filepath.Join(dir, e.Name()))] = true
		}
		for _, path := range devices {
			want[deviceAt(path)] = true
		}
		if diff := cmp.Diff(got, want); diff != "" {
			t.Errorf("the linked devices of %+v (-got +want):\n%s", s, diff)
		}
	}
	defer wantLinks(Selector{Paths: []string{"/dev/null"}}) // This also removes the links in bootDir.

	wantLinks(Selector{Paths: []string{old}, EmptyKeys: []string{"minSize"}})
	wantLinks(Selector{Paths: []string{old}}, old)
	wantLinks(Selector{Paths: []string{old, added}, EmptyKeys: []string{"minSize"}}, old, added)
	wantLinks(Selector{Paths: []string{old}}, old)
	wantLinks(Selector{Paths: []string{old, added}, Frozen: true}, old)
	wantLinks(Selector{Paths: []string{old, added}}, old, added)
}
