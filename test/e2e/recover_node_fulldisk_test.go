//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// TestFullDisk fills the node's disk while pods start and while they stop. The node's status
// reports the failures, because the API cannot store events then. Running pods are unaffected, and
// the node recovers once space is freed.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	disk := smallDisk(t, 384<<20)
	n := newNodeIn(t, filepath.Join(disk, "node"))
	manifests := t.TempDir() // the manifests are on another disk
	n.flags = append(n.flags, "--manifest-dir", manifests)
	n.configure("  evictionHard: {}\n") // the test is about failed writes, not eviction
	n.up()
	in, err := instance.Open(n.root)
	if err != nil {
		t.Fatal(err)
	}
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(manifests, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write("stays.yaml", servePod("stays"))
	before := containers(n.running("stays-edge-1"))

	free := fill(t, disk)
	for i := range crowdSize {
		write(fmt.Sprintf("crowd-%d.yaml", i), fmt.Sprintf(crowdPod, i))
	}
	n.eventually("the status says why pods do not start", func() error {
		out, err := n.try("status", "-o", "wide")
		if err == nil {
			return errors.New("status exits 0")
		}
		return containsAll(out, "no space left on device")
	})
	free()
	n.eventually("pods start once space is freed", func() error { return crowdIs(n, crowdSize) })

	free = fill(t, disk)
	for i := range crowdSize {
		if err := os.Remove(filepath.Join(manifests, fmt.Sprintf("crowd-%d.yaml", i))); err != nil {
			t.Fatal(err)
		}
	}
	n.eventually("the pods' processes exit despite the full disk", func() error {
		inside := cgroupPIDs(t, in) // another node may run pods with the same names
		if left := slices.DeleteFunc(pidsOf(t, "61m7s"), func(pid int) bool { return !slices.Contains(inside, pid) }); len(left) > 0 {
			return fmt.Errorf("processes %v", left)
		}
		return nil
	})
	free()
	n.eventually("the pods are removed", func() error { return crowdIs(n, 0) })
	n.eventually("the node reports no problems", func() error {
		out, err := n.try("status")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	if after := containers(n.running("stays-edge-1")); after != before {
		t.Errorf("a running pod was disturbed: %s, previously %s", after, before)
	}
}
