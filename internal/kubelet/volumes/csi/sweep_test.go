package csi_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/fakes/csidriver"
	"github.com/holdfast-dev/holdfast/test/faults/rpcfault"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	stageCall     = "NodeStageVolume"
	publishCall   = "NodePublishVolume"
	expandCall    = "NodeExpandVolume"
	unpublishCall = "NodeUnpublishVolume"
	unstageCall   = "NodeUnstageVolume"
)

// TestFailedCalls fails each call in each way. Whatever follows, a pod gets the volume that the driver
// has staged and published, and nothing is left in the end.
func TestFailedCalls(t *testing.T) {
	calls := []string{stageCall, publishCall, expandCall, unpublishCall, unstageCall}
	t.Run("filesystem", func(t *testing.T) { sweep(t, nil, persistent, calls...) })
	t.Run("device", func(t *testing.T) { sweep(t, nil, raw, calls...) })
}

// TestFailedCallsWithMounts is TestFailedCalls for the decisions that depend on what is mounted.
func TestFailedCallsWithMounts(t *testing.T) {
	testenv.Need(t, "root")
	noStaging := func(c *csidriver.Config) {
		c.Mount, c.Lacks = true, rpc(spec.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME)
	}
	t.Run("staged", func(t *testing.T) { sweep(t, mounting, persistent, stageCall, publishCall, unpublishCall, unstageCall) })
	t.Run("unstaged", func(t *testing.T) { sweep(t, noStaging, persistent, publishCall, unpublishCall) })
	t.Run("inline", func(t *testing.T) { sweep(t, mounting, inline, publishCall, unpublishCall) })
}

func mounting(c *csidriver.Config) { c.Mount = true }

func sweep(t *testing.T, driver func(*csidriver.Config), volume func(pod, pv string) *podvolumes.Volume, calls ...string) {
	sequels := map[string]func(w *world){
		"deletion": func(*world) {},
		"same pod": func(w *world) { w.wantUsable(volume("a", "pv")) },
		"new pod": func(w *world) {
			w.wantUsable(volume("b", "pv"))
			w.tearDown(volume("a", "pv"))
			w.wantUsable(volume("b", "pv"))
			w.tearDown(volume("b", "pv"))
		},
	}
	for _, call := range calls {
		for _, mode := range rpcfault.Modes() {
			for name, sequel := range sequels {
				for _, restart := range []bool{false, true} {
					t.Run(fmt.Sprintf("%s/%s/%s/restart=%v", call, mode, name, restart), func(t *testing.T) {
						w := start(t, driver)
						w.driver.Faults.Fail(call, mode)
						wantErr(t, w.lifecycle(volume("a", "pv")), call+": injected fault")
						if restart {
							w.restart()
						}
						sequel(w)
						w.tearDown(volume("a", "pv"))
						w.driver.Faults.Settle()
						w.wantNothing()
					})
				}
			}
		}
	}
}

// lifecycle sets a volume up, expands it and tears it down, up to the first error.
func (w *world) lifecycle(v *podvolumes.Volume) error {
	if _, err := w.host.SetUp(w.t.Context(), v); err != nil {
		return err
	}
	if !v.CSI.Ephemeral {
		v.GrowTo = larger
		if err := w.host.Grow(w.t.Context(), v); err != nil {
			return err
		}
	}
	return w.host.TearDown(w.t.Context(), v.PodUID, v.ID)
}

// wantUsable sets a volume up, and checks that the driver has it published and expanded.
func (w *world) wantUsable(v *podvolumes.Volume) {
	w.t.Helper()
	path := w.setUp(v)
	w.driver.Faults.Settle()
	if target, err := os.Readlink(path); err == nil {
		path = target
	}
	if left := w.driver.Left(); !slices.Contains(left, v.CSI.Handle+" published at "+path) {
		w.t.Fatalf("the pod got %s, but the driver has:\n%s", path, strings.Join(left, "\n"))
	}
	if v.CSI.Ephemeral {
		return
	}
	v.GrowTo = larger
	w.grow(v)
	if got := w.driver.Size(v.CSI.Handle); got != larger {
		w.t.Errorf("the volume has %d bytes", got)
	}
}

func TestStagingMountVanishes(t *testing.T) {
	testenv.Need(t, "root")
	for name, subdir := range map[string]string{"at the staging path": "", "below it": "volume"} {
		t.Run(name, func(t *testing.T) {
			w := start(t, func(c *csidriver.Config) { c.Mount, c.StagingSubdir = true, subdir })
			a, b := persistent("a", "pv"), persistent("b", "pv")
			defer w.tearDown(a)
			defer w.tearDown(b)
			if err := os.WriteFile(filepath.Join(w.setUp(a), "table"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			if err := unix.Unmount(filepath.Join(w.staging("pv"), subdir), 0); err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(filepath.Join(w.setUp(b), "table")); err != nil {
				t.Errorf("the second pod lacks the data: %v", err)
			}
		})
	}
}

// A volume that is still mounted elsewhere on the host is not released for detaching.
func TestMountedElsewhere(t *testing.T) {
	testenv.Need(t, "root")
	w := start(t, func(c *csidriver.Config) { c.Mount = true })
	v := persistent("a", "pv")
	w.setUp(v)
	defer w.tearDown(v)
	w.api.set(func(s *storagev1.CSIDriverSpec) { s.AttachRequired = new(true) })
	w.restart()
	elsewhere := t.TempDir()
	testkit.Must(t, unix.Mount(w.staging("pv"), elsewhere, "", unix.MS_BIND, ""))
	defer func() { testkit.Must(t, unix.Unmount(elsewhere, 0)) }()

	wantErr(t, w.host.TearDown(t.Context(), v.PodUID, v.ID), "also mounted on "+elsewhere)
	w.wantCalls("unpublish handle-of-pv")
}

func TestPublishedMountVanishes(t *testing.T) {
	testenv.Need(t, "root")
	w := start(t, mounting)
	v := persistent("a", "pv")
	defer w.tearDown(v)
	target := w.setUp(v)
	if err := os.WriteFile(filepath.Join(target, "table"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := unix.Unmount(target, 0); err != nil {
		t.Fatal(err)
	}

	w.driver.Fail(publishCall, 1, errTrouble)
	wantErr(t, w.lifecycle(v), "trouble")
	w.driver.Fail(publishCall, 1, nil) // success without effect
	wantErr(t, w.lifecycle(v), "has not restored it")
	if w.host.Mounted(v.PodUID, v.ID) {
		t.Error("the volume counts as mounted")
	}
	if _, err := os.Stat(filepath.Join(w.setUp(v), "table")); err != nil {
		t.Errorf("the next container lacks the data: %v", err)
	}
}

func TestRunningPodRepairsRecord(t *testing.T) {
	testenv.Need(t, "root")
	w := start(t, mounting)
	running, other := persistent("a", "pv"), persistent("b", "pv2")
	w.setUp(other)
	if err := os.Truncate(filepath.Join(filepath.Dir(w.setUp(running)), "vol_data.json"), 0); err != nil {
		t.Fatal(err)
	}
	w.restart()
	w.setUp(running)
	w.tearDown(other)
	w.tearDown(running)
	w.wantNothing()
}

// The rejection of a retry says nothing about the call that timed out before it.
func TestRejectionAfterTimeout(t *testing.T) {
	w := start(t, nil)
	v := inline("a", "scratch")
	w.driver.Faults.Fail(publishCall, rpcfault.LateEffect)
	wantErr(t, w.lifecycle(v), "DeadlineExceeded")
	w.driver.Fail(publishCall, 1, errTrouble)
	wantErr(t, w.lifecycle(v), "trouble")
	w.driver.Faults.Settle()
	w.tearDown(v)
	w.wantNothing()
}

// A pod can be deleted although its driver rejects every call for a volume that does not exist.
func TestUnknownVolume(t *testing.T) {
	w := start(t, nil)
	for _, call := range []string{stageCall, unpublishCall, unstageCall} {
		w.driver.Fail(call, 1, status.Error(codes.NotFound, "no such volume"))
	}
	wantErr(t, w.lifecycle(persistent("a", "pv")), "no such volume")
	w.tearDown(persistent("a", "pv"))
	w.wantNothing()
}
