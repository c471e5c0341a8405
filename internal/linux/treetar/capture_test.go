package treetar

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// An archived file is a file in a snapshot, which is a model of one of restic.
type archived struct {
	CopiedFile
	content string
}

type snapshot map[string]archived

// archiveOf copies the regular files in dir. Like restic, it does not read a file whose size and
// modification time are those in parent.
func archiveOf(t *testing.T, dir string, parent snapshot) snapshot {
	t.Helper()
	copied := snapshot{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		stat := info.Sys().(*syscall.Stat_t)
		name := path[len(dir)+1:]
		f := archived{CopiedFile: CopiedFile{name, stat.Ino, info.Size(), info.ModTime(), time.Unix(stat.Ctim.Unix())}}
		if old, ok := parent[name]; ok && old.Size == f.Size && old.Modified.Equal(f.Modified) {
			f.content = old.content
		} else {
			data, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			f.content = string(data)
		}
		copied[name] = f
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return copied
}

func (a snapshot) contents() map[string]string {
	contents := map[string]string{}
	for name, f := range a {
		contents[name] = f.content
	}
	return contents
}

func (a snapshot) list(visit func(CopiedFile)) error {
	for _, f := range a {
		visit(f.CopiedFile)
	}
	return nil
}

// settledScan is Scan without the wait for the clock, and without the sync of the whole filesystem. It
// settles each file that the next change is certain to stamp again, because a probe has a later stamp.
func settledScan(t *testing.T, dir string) *Inventory {
	t.Helper()
	inventory := &Inventory{}
	var newest time.Time
	visit := func(e *entry) error {
		r, err := newRecord(e)
		if err != nil {
			return err
		}
		r.settled = true
		if r.changed.time().After(newest) {
			newest = r.changed.time()
		}
		inventory.records = append(inventory.records, r)
		return nil
	}
	if err := (walker{visit: visit}).walk(t.Context(), Tree{Dir: dir}); err != nil {
		t.Fatal(err)
	}
	for probe := dir + ".probe"; ; {
		if err := os.WriteFile(probe, []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		var stat syscall.Stat_t
		if err := syscall.Stat(probe, &stat); err != nil {
			t.Fatal(err)
		}
		if time.Unix(stat.Ctim.Unix()).After(newest) {
			return inventory
		}
	}
}

// mutate changes a tree in the ways that hide best from an archiver. Many of its attempts fail.
func mutate(random *rand.Rand, dir string) {
	name := func() string {
		return filepath.Join(dir, []string{".", "a", "b"}[random.IntN(3)], []string{"x", "y", "\xff", "\xfe"}[random.IntN(4)])
	}
	subdir := func() string { return filepath.Join(dir, []string{"a", "b"}[random.IntN(2)]) }
	for range random.IntN(5) {
		switch path := name(); random.IntN(8) {
		case 0, 1, 2: // all files have one size and one time
			_ = os.WriteFile(path, fmt.Appendf(nil, "%08x", random.Uint32()), 0o600)
			_ = os.Chtimes(path, time.Time{}, time.Unix(1e9, 0))
		case 3:
			_ = os.Link(path, name())
		case 4:
			_ = os.Rename(path, name())
		case 5:
			_ = os.Remove(path)
		case 6:
			_ = os.Mkdir(subdir(), 0o700)
		case 7:
			_ = syscall.Rename(subdir(), subdir())
		}
	}
}

// TestOutlineModel checks that the archive of an outline has the content that the tree had at its
// capture, whatever changes before and after each step.
func TestOutlineModel(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	dir := filepath.Join(t.TempDir(), "tree")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	var parent snapshot
	var ledger Ledger
	var holes int
	for round := range 60 {
		mutate(random, dir)
		scanned := settledScan(t, dir)
		if random.IntN(3) == 0 {
			mutate(random, dir)
			draft := archiveOf(t, dir, parent)
			ledger, _ = scanned.LedgerOfCopy(ledger, draft.list)
			parent = draft
			scanned = settledScan(t, dir)
		}
		mutate(random, dir)

		want := archiveOf(t, dir, nil).contents()
		capture, err := NewCapture(t.Context(), Tree{Dir: dir}, CaptureConfig{Scanned: scanned, Earlier: ledger, Dir: t.TempDir(), Budget: 1 << 20, Progress: func() {}})
		if err != nil {
			t.Fatal(err)
		}
		mutate(random, dir)
		outline := t.TempDir()
		if ledger, err = capture.BuildOutline(t.Context(), outline); err != nil {
			t.Fatal(err)
		}
		parent = archiveOf(t, outline, parent)
		if diff := cmp.Diff(want, parent.contents()); diff != "" {
			t.Fatalf("round %d (-want +got):\n%s", round, diff)
		}
		if slices.Contains(slices.Collect(maps.Values(archiveOf(t, outline, nil).contents())), string(make([]byte, 8))) {
			holes++
		}
	}
	if holes == 0 {
		t.Error("every capture has copied all files")
	}
}

func TestCaptureBudget(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "file"), make([]byte, 100), 0o600); err != nil {
		t.Fatal(err)
	}
	capture, err := NewCapture(t.Context(), Tree{Dir: dir}, CaptureConfig{Scanned: &Inventory{}, Dir: t.TempDir(), Budget: 99, Progress: func() {}})
	isReflinked := err == nil && capture.Copied == 0
	if !errors.Is(err, ErrOverBudget) && !isReflinked {
		t.Errorf("got %v, want %v", err, ErrOverBudget)
	}
}

func TestIsSettled(t *testing.T) {
	now := time.Unix(2e9, 500e6)
	for _, test := range []struct {
		name              string
		changed, modified time.Time
		want              bool
	}{
		{"long ago", now.Add(-time.Second), now, true},
		{"within the clock's tick", now.Add(-10 * time.Millisecond), now, false},
		{"whole seconds, within their tick", time.Unix(2e9-1, 0), now, false},
		{"whole seconds, long ago", time.Unix(2e9-3, 0), now, true},
		{"the clock was set back", now.Add(time.Hour), now, true},
		{"a year that restic alters", now.Add(-time.Hour), now.AddDate(9000, 0, 0), false},
	} {
		if got := (stamp{changed: instantOf(test.changed), modified: instantOf(test.modified)}).isSettled(now); got != test.want {
			t.Errorf("%s: got %t", test.name, got)
		}
	}
}
