//go:build full

package provisionertest

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/diskselector"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Every selector here lists the test's own loop devices, so that it can match no other.
func testDeviceSelector(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	first, second, dirty, small := disktest.Loop(t, 16<<20), disktest.Loop(t, 16<<20), disktest.Loop(t, 16<<20), disktest.Loop(t, 4<<20)
	disktest.Mkfs(t, "ext4", dirty.Path)
	selectAbove := func(size string) {
		paths := strings.Join([]string{first.Path, second.Path, dirty.Path, small.Path}, ", ")
		n.SetClass("volumeMode: Block", fmt.Sprintf("deviceSelector: {minSize: %s, paths: [%s]}", size, paths))
	}
	claimed, unclaimed, held := linkName(t, first.Path), linkName(t, second.Path), linkName(t, dirty.Path)
	awaitLinks := func(want ...string) {
		t.Helper()
		slices.Sort(want)
		n.Await(fmt.Sprint("the links are ", want), func() bool {
			links, _ := filepath.Glob(n.Path(diskselector.Prefix + "*")) // the pattern is well-formed
			return slices.EqualFunc(links, want, func(link, name string) bool { return filepath.Base(link) == name })
		})
	}
	selectAbove("8Mi")
	n.Start()
	awaitLinks(claimed, unclaimed, held)
	n.AwaitState(held, lifecycle.StateHeld, "ext4")
	offer := n.AwaitOffer(unclaimed)
	n.AwaitOffer(claimed)
	pv := n.Bind(claimed)

	t.Log("a reboot empties /dev, and a disk returns under another name")
	n.Stop()
	for _, name := range []string{claimed, unclaimed, held} {
		target, err := os.Readlink(n.Path(name))
		testkit.Must(t, err)
		testkit.Must(t, os.Remove(target))
	}
	first.Reattach()
	selectAbove("8Mi") // the old name may now be another test's device
	n.Start()
	n.AwaitState(claimed, lifecycle.StateBound, "")
	if got, err := filepath.EvalSymlinks(n.Path(claimed)); got != first.Path || n.PV(claimed).UID != pv.UID {
		t.Fatalf("the claimed volume leads to %q (%v), want %q and the same PV", got, err, first.Path)
	}

	t.Log("a disk that is no longer selected remains until its claim's data is wiped")
	testkit.Must(t, os.WriteFile(first.Path, []byte("data"), 0o600))
	selectAbove("1Ti")
	awaitLinks(claimed)
	n.AwaitGone(offer)
	n.Release(pv)
	awaitLinks()
	if data, err := os.ReadFile(first.Path); err != nil || slices.ContainsFunc(data, func(b byte) bool { return b != 0 }) {
		t.Errorf("the released disk was not wiped (%v)", err)
	}
}

func linkName(t *testing.T, path string) string {
	t.Helper()
	devices, err := diskprobe.Devices()
	testkit.Must(t, err)
	id, err := diskprobe.New().StableIDs()(devices[slices.IndexFunc(devices, func(d diskprobe.Device) bool { return d.Path == path })])
	testkit.Must(t, err)
	return diskselector.LinkName(id)
}
