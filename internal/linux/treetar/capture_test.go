package treetar

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// An archived file is a file in a snapshot, which is a model of one of restic.
type archived struct {
	attributes fuse.Attr
	content    string
}

type snapshot map[string]archived

// archiveOf copies the regular files of a capture's view, and counts those that it cannot read. Like restic,
// it does not read a file that has the attributes which it has in parent.
func archiveOf(t *testing.T, c *Capture, dir string, parent snapshot) (copied snapshot, failures int) {
	t.Helper()
	originals, err := openTop(dir)
	must(t, err)
	defer func() { must(t, originals.Close()) }()
	view := newViewFS(c, originals)

	copied = snapshot{}
	for i, r := range c.records {
		if !r.hasContent() {
			continue
		}
		node := uint64(i + 1)
		view.skipsOpen = i%2 == 0
		if old := parent[r.path]; old.attributes == view.attributes(node) {
			copied[r.path] = old
		} else if content, ok := readNode(view, node); ok {
			copied[r.path] = archived{view.attributes(node), content}
		} else {
			failures++
		}
	}
	return copied, failures
}

func readNode(view *viewFS, node uint64) (content string, ok bool) {
	header := fuse.InHeader{NodeId: node}
	var file fuse.OpenOut
	switch view.Open(nil, &fuse.OpenIn{InHeader: header}, &file) {
	case fuse.OK:
		defer view.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	case fuse.ENOSYS: // The kernel then reads without a handle.
	default:
		return "", false
	}
	result, status := view.Read(nil, &fuse.ReadIn{InHeader: header, Fh: file.Fh, Size: 100}, make([]byte, 100))
	if !status.Ok() {
		return "", false
	}
	data, _ := result.Bytes(nil)
	return string(data), true
}

func contentsOf(t *testing.T, dir string) map[string]string {
	t.Helper()
	contents := map[string]string{}
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		contents[path[len(dir)+1:]] = string(data)
		return err
	}))
	return contents
}

func newSpool(t *testing.T) *os.File {
	t.Helper()
	spool, err := os.Create(filepath.Join(t.TempDir(), "spool"))
	must(t, err)
	t.Cleanup(func() { must(t, spool.Close()) })
	return spool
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
		return filepath.Join(dir, []string{".", "\xfc", "\xf6"}[random.IntN(3)], []string{"x", "y", "\xff", "\xfe"}[random.IntN(4)])
	}
	subdir := func() string { return filepath.Join(dir, []string{"\xfc", "\xf6"}[random.IntN(2)]) }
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

// TestViewModel checks that the archive of a view has the content that the tree had at its capture, or
// reports a failure, whatever changes before and after each step and whichever files were set aside.
func TestViewModel(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	dir := filepath.Join(t.TempDir(), "tree")
	must(t, os.Mkdir(dir, 0o700))
	var parent snapshot
	var failedRounds int
	for round := range 200 {
		mutate(random, dir)
		scanned := settledScan(t, dir)
		if random.IntN(3) == 0 {
			mutate(random, dir)
			parent, _ = archiveOf(t, scanned.Settled(time.Time{}), dir, parent)
			scanned = settledScan(t, dir)
		}
		mutate(random, dir)

		// A time in the future is the worst estimate: no settled file is set aside.
		since := []time.Time{{}, time.Now().Add(time.Hour)}[random.IntN(2)]
		want := contentsOf(t, dir)
		capture, err := NewCapture(t.Context(), Tree{Dir: dir}, CaptureConfig{Scanned: scanned, Spool: newSpool(t), Since: since, Budget: 1 << 20, Progress: func() {}})
		must(t, err)
		mutate(random, dir)

		var failures int
		parent, failures = archiveOf(t, capture, dir, parent)
		for name, f := range parent {
			if f.content != want[name] {
				t.Fatalf("round %d: %q has %q, want %q", round, name, f.content, want[name])
			}
		}
		if len(parent)+failures != len(want) || (since.IsZero() && failures > 0) {
			t.Fatalf("round %d: got %d files and %d failures, want %d files", round, len(parent), failures, len(want))
		}
		failedRounds += min(failures, 1)
	}
	if failedRounds == 0 {
		t.Error("no original has changed before it was read")
	}
}

// TestView compares what GNU tar finds in a view with what it found in the tree.
func TestView(t *testing.T) {
	testenv.Need(t, "root", "tar")
	dir := t.TempDir()
	shell := func(script string, files ...*os.File) string {
		t.Helper()
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		cmd.ExtraFiles = files
		cmd.Stderr = t.Output()
		out, err := cmd.Output()
		must(t, err)
		return string(out)
	}
	shell(`mkdir many empty; (cd many; touch $(seq 300)); head -c 3000001 /dev/urandom >big; ln big many/twin; ln -s big link
		echo x >sparse; truncate -s 2M sparse; mkfifo fifo; mknod device c 300 70000; echo odd >"$(printf 'M\374ller')"
		chown 12:34 . big; chmod 4750 big; touch -d 1960-01-01 sparse`)
	const acl = "\x02\x00\x00\x00\x01\x00\x06\x00\xff\xff\xff\xff\x02\x00\x04\x00\x07\x00\x00\x00" + // user 7 may read
		"\x04\x00\x04\x00\xff\xff\xff\xff\x10\x00\x04\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff"
	must(t, syscall.Setxattr(dir+"/big", "user.a=%b", []byte("\x00\xff"), 0), syscall.Setxattr(dir+"/sparse", accessACL, []byte(acl), 0))
	const archive = `tar -c --sort=name --xattrs --xattrs-exclude=security.selinux --pax-option=exthdr.name=pax,delete=atime,delete=ctime . | sha256sum`
	want := shell(archive)

	capture, err := NewCapture(t.Context(), Tree{Dir: dir}, CaptureConfig{Scanned: &Inventory{}, Spool: newSpool(t), Budget: 1 << 30, Progress: func() {}})
	must(t, err)
	shell("rm -r ./*")
	view, err := capture.View(dir)
	must(t, err)
	if got := shell("cd /proc/self/fd/3; "+archive, view.Mount); got != want {
		t.Errorf("the view differs from the tree:\n%.3000s", shell("ls -lR /proc/self/fd/3/", view.Mount))
	}
	must(t, view.Close())
}

// TestViewOfOriginals reads a mounted view in each of the two ways in which the kernel may do so.
func TestViewOfOriginals(t *testing.T) {
	testenv.Need(t, "root")
	for name, test := range map[string]struct {
		size      int
		skipsOpen bool
	}{
		"small files": {5000, true},
		"large files": {viewRead + 1, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir, outside := filepath.Join(t.TempDir(), "tree"), filepath.Join(t.TempDir(), "outside")
			content := strings.Repeat("x", test.size)
			unreadable := []string{"rewritten", "truncated", "removed", "moved/file"}
			must(t, os.MkdirAll(dir+"/moved", 0o700))
			for _, file := range append(unreadable, "unchanged") {
				must(t, os.WriteFile(filepath.Join(dir, file), []byte(content), 0o600))
			}
			capture := settledScan(t, dir).Settled(time.Time{})
			if v := newViewFS(capture, nil); v.skipsOpen != test.skipsOpen || v.hasXattrs {
				t.Errorf("got skipsOpen %t and hasXattrs %t, want %t and false", v.skipsOpen, v.hasXattrs, test.skipsOpen)
			}
			view, err := capture.View(dir)
			must(t, err)
			defer func() { must(t, view.Close()) }()

			must(t, os.WriteFile(dir+"/rewritten", make([]byte, test.size), 0o600))
			must(t, os.Truncate(dir+"/truncated", 1), os.Remove(dir+"/removed"))
			must(t, os.Rename(dir+"/moved", outside), os.Symlink(outside, dir+"/moved"))

			read := func(file string) ([]byte, error) {
				cmd := exec.Command("cat", "/proc/self/fd/3/"+file)
				cmd.ExtraFiles = []*os.File{view.Mount}
				return cmd.Output()
			}
			if got, err := read("unchanged"); err != nil || string(got) != content {
				t.Errorf("unchanged: got %d bytes, %v; want its %d bytes", len(got), err, test.size)
			}
			for _, file := range unreadable {
				if got, err := read(file); err == nil || len(got) > 0 {
					t.Errorf("%s: got %d bytes, %v; want only an error", file, len(got), err)
				}
			}
		})
	}
}

// TestViewPreloads removes the originals after a listing, so that each read that reaches the view fails.
func TestViewPreloads(t *testing.T) {
	testenv.Need(t, "root")
	for name, test := range map[string]struct {
		since time.Time
		want  string
	}{
		"changed files":   {time.Time{}, "first second"},
		"unchanged files": {time.Now().Add(time.Hour), ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "tree")
			for _, file := range []string{"first", "rewritten", "second"} {
				testkit.WriteFile(t, filepath.Join(dir, file), file+" ")
			}
			capture := settledScan(t, dir).Settled(test.since)
			view, err := capture.View(dir)
			must(t, err)
			defer func() { must(t, view.Close()) }()
			testkit.WriteFile(t, dir+"/rewritten", "new content")

			cmd := exec.Command("sh", "-c", `cd /proc/self/fd/3 && set -- * && rm -r "$0" && cat "$@"`, dir)
			cmd.ExtraFiles = []*os.File{view.Mount}
			if got, err := cmd.Output(); err == nil || strings.TrimSpace(string(got)) != test.want {
				t.Errorf("got %q, %v; want %q and an error", got, err, test.want)
			}
		})
	}
}

func TestScanReusesUnchangedRecords(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "tree")
	testkit.WriteFile(t, dir+"/unchanged", "x")
	testkit.WriteFile(t, dir+"/changed", "x")
	earlier := settledScan(t, dir)
	testkit.WriteFile(t, dir+"/changed", "y")

	scanned, err := Scan(t.Context(), Tree{Dir: dir}, earlier)
	must(t, err)
	var examined []string
	for _, r := range scanned.records {
		if !slices.Contains(earlier.records, r) {
			examined = append(examined, r.path)
		}
	}
	if len(scanned.records) != 3 || !slices.Equal(examined, []string{"changed"}) {
		t.Errorf("examined %q of %d files, want only the changed file of 3", examined, len(scanned.records))
	}
}

// With another format, the first backup after an upgrade would freeze the pods of unchanged volumes.
func TestDigestFormat(t *testing.T) {
	r := &record{path: "a b", stamp: stamp{number: 1, size: 2, modified: instant{-3, 4}, changed: instant{5, 6}}, settled: true}
	want := fmt.Sprintf("%x", sha256.Sum256([]byte("3 a b {1 2 {-3 4} {5 6}}\n")))
	if got := (&Inventory{records: []*record{r}}).Digest(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCaptureBudget(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "file"), make([]byte, 100), 0o600); err != nil {
		t.Fatal(err)
	}
	capture, err := NewCapture(t.Context(), Tree{Dir: dir}, CaptureConfig{Scanned: &Inventory{}, Spool: newSpool(t), Budget: 99, Progress: func() {}})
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
