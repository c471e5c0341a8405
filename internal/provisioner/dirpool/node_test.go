package dirpool

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func newNode(t *testing.T, id string) Node { return Node{ID: id, StateDir: t.TempDir(), New: true} }

// wantHeld checks the cause for which a node holds a pool; "" means that it does not.
func wantHeld(t *testing.T, n Node, p Pool, cause string) {
	t.Helper()
	err := n.Check(p)
	isExpected := err == nil
	if cause != "" {
		isExpected = errors.Is(err, ErrHeld) && strings.Contains(err.Error(), cause)
	}
	if !isExpected {
		t.Errorf("node %s: got %v, want %q", n.ID, err, cause)
	}
}

func TestPoolNamesItsNode(t *testing.T) {
	p, original, copied := Pool(t.TempDir()), newNode(t, "original"), newNode(t, "copy")
	wantHeld(t, copied, p, "")
	testkit.Must(t, original.Register(p))
	create(t, p, mib, QuotaNever)
	wantHeld(t, original, p, "")
	wantHeld(t, copied, p, "belongs to the node original")
	wantHeld(t, Node{ID: "renamed", StateDir: original.StateDir}, p, "")
	wantHeld(t, Node{ID: "around it", Root: filepath.Dir(string(p))}, p, "")

	testkit.Must(t, copied.Register(p))
	wantHeld(t, original, p, "belongs to the node copy")
	testkit.Must(t, copied.Release(p))
	wantHeld(t, newNode(t, "next"), p, "")
}

func TestPoolWithoutMarker(t *testing.T) {
	p := Pool(t.TempDir())
	create(t, p, mib, QuotaNever)
	wantHeld(t, Node{ID: "upgraded", StateDir: t.TempDir()}, p, "")
	wantHeld(t, newNode(t, "copy"), p, "0.2.0")
	testkit.Must(t, p.MarkKept())
	wantHeld(t, newNode(t, "reinstalled"), p, "")
}

func TestEmptyPoolLeavesNothing(t *testing.T) {
	p, n := Pool(t.TempDir()), newNode(t, "a")
	testkit.Must(t, n.Register(p))
	testkit.Must(t, n.Release(p))
	for _, dir := range []string{string(p), n.StateDir} {
		if left, err := os.ReadDir(dir); len(left) > 0 || err != nil {
			t.Errorf("%s: got %v, %v; want nothing left", dir, left, err)
		}
	}
}

func mountNew(t *testing.T, dir string) (device string) {
	t.Helper()
	device = testenv.LoopDevice(t, 32*mib)
	disktest.Mkfs(t, "ext4", device)
	disktest.Mount(t, device, dir, "ext4")
	return device
}

func TestPoolOnAnotherFilesystem(t *testing.T) {
	testenv.Need(t, "root")
	point, n := t.TempDir(), newNode(t, "a")
	p := Pool(filepath.Join(point, "pool"))
	testkit.Must(t, n.Register(p))
	create(t, p, mib, QuotaNever)

	t.Log("it is copied to a disk that is mounted over it")
	elsewhere := t.TempDir()
	device := mountNew(t, elsewhere)
	disktest.Run(t, "cp", "-a", string(p), elsewhere)
	disktest.Unmount(t, elsewhere)
	disktest.Mount(t, device, point, "ext4")
	wantHeld(t, n, p, "")
	testkit.Must(t, n.Register(p))
	testkit.Must(t, n.Release(p))

	t.Log("the disk is not mounted when the node is installed again")
	n.ID = "b"
	disktest.Unmount(t, point)
	wantHeld(t, n, p, "outdated copy")
	testkit.Must(t, os.RemoveAll(string(p)))
	wantHeld(t, n, p, "is not on its filesystem (ext4 ")

	t.Log("a pool that was removed from its disk starts afresh")
	disktest.Mount(t, device, point, "ext4")
	wantHeld(t, n, p, "")
	testkit.Must(t, os.RemoveAll(string(p)))
	wantHeld(t, n, p, "")
}

func TestMove(t *testing.T) {
	from, to, n := Pool(t.TempDir()), Pool(filepath.Join(t.TempDir(), "new")), newNode(t, "a")
	testkit.Must(t, n.Register(from))
	const second = Prefix + "second"
	for _, name := range []string{name, second} {
		_, err := from.Create(name, "default/data", mib, QuotaNever)
		testkit.Must(t, err)
		testkit.Must(t, os.WriteFile(filepath.Join(from.Path(name), "file"), []byte(name), 0o640))
		testkit.Must(t, os.Link(filepath.Join(from.Path(name), "file"), filepath.Join(from.Path(name), ".link")))
		testkit.Must(t, os.Chmod(from.Path(name), 0o750))
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := n.Move(ctx, from, to, QuotaNever, func(name string, _ *Volume) {
		if name == second {
			cancel()
		}
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want the move interrupted", err)
	}
	wantHeld(t, n, from, "was moved to")
	wantHeld(t, n, to, "incomplete copy")

	testkit.Must(t, n.Move(t.Context(), from, to, QuotaNever, func(string, *Volume) {}))
	wantHeld(t, n, from, "was moved to")
	wantHeld(t, n, to, "")
	for _, name := range []string{name, second} {
		var dir, file unix.Stat_t
		text, err := os.ReadFile(filepath.Join(to.Path(name), ".link"))
		testkit.Must(t, err)
		testkit.Must(t, unix.Stat(to.Path(name), &dir))
		testkit.Must(t, unix.Stat(filepath.Join(to.Path(name), "file"), &file))
		if string(text) != name {
			t.Errorf("%s: content: got %q, want %q", name, string(text), name)
		}
		if dir.Mode&0o777 != 0o750 {
			t.Errorf("%s: got the mode %o, want 750", name, dir.Mode&0o777)
		}
		if file.Nlink != 2 {
			t.Errorf("%s: links: got %v, want 2", name, file.Nlink)
		}
	}

	t.Log("a move that was abandoned does not resume onto its outdated copy")
	testkit.Must(t, n.Register(from))
	if err := n.Move(t.Context(), from, to, QuotaNever, func(string, *Volume) {}); err == nil {
		t.Error("the outdated copy was accepted")
	}
}

func TestMoveOfDamagedVolumeLeavesPoolInUse(t *testing.T) {
	from, to, n := Pool(t.TempDir()), Pool(filepath.Join(t.TempDir(), "new")), newNode(t, "a")
	testkit.Must(t, n.Register(from))
	_, err := from.Create(name, "default/data", mib, QuotaNever)
	testkit.Must(t, err)
	testkit.Must(t, os.WriteFile(filepath.Join(from.volume(name), recordFile), []byte("damaged"), 0o600))

	if err := n.Move(t.Context(), from, to, QuotaNever, func(string, *Volume) {}); err == nil {
		t.Error("a volume with a damaged record was moved")
	}
	wantHeld(t, n, from, "")
}

func FuzzMarker(f *testing.F) {
	f.Add([]byte(`{"version":1,"id":"A","node":"b","movedTo":"/c"}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		p, n := Pool(t.TempDir()), Node{ID: "a"}
		testkit.Must(t, os.WriteFile(p.markerFile(), data, 0o600))
		_ = n.Check(p) // any verdict, but no panic
		testkit.Must(t, n.Register(p))
		wantHeld(t, n, p, "")
	})
}
