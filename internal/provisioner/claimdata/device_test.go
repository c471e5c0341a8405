package claimdata

import (
	"context"
	"io"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// device adds a claim on a blank loop device of 8 MiB.
func (n *testNode) device(name string, mode corev1.PersistentVolumeMode) *Volume {
	n.t.Helper()
	testenv.Need(n.t, "root", "loop", "mkfs.ext4")
	path := disktest.Loop(n.t, 8<<20).Path
	v := n.bind(name, corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: path}})
	v.pv.Spec.VolumeMode = &mode
	v, err := n.objects.Find(v.Claim)
	testkit.Must(n.t, err)
	return v
}

// overwrite gives a volume of a running node the data of a source.
func (n *testNode) overwrite(target Target, source Source) error {
	session := n.open(SessionConfig{Agent: &recordingAgent{}})
	plan, err := session.Plan(n.t.Context(), []Target{target}, PlanOptions{Conflict: Overwrite})
	if err != nil {
		return err
	}
	return plan.Apply(n.t.Context(), source)
}

// onDisk calls use with the top directory of the filesystem on a device.
func onDisk(t *testing.T, v *Volume, use func(dir string)) {
	t.Helper()
	v.formatMark = localvolume.FormatMark(t.TempDir(), v.pv.Name)
	filesystem, err := openFilesystem(t.Context(), v, v.Path, true)
	testkit.Must(t, err)
	defer filesystem.close()
	use(filesystem.dir)
}

func TestInterruptedFormatIsRepeated(t *testing.T) {
	n := newTestNode(t)
	v := n.device("db", corev1.PersistentVolumeFilesystem)
	restore := func() error { return n.overwrite(Target{Volume: v}, archiveOf(v)) }
	path, stubs := os.Getenv("PATH"), t.TempDir()
	testkit.Must(t, os.WriteFile(stubs+"/mkfs.ext4", []byte("#!/bin/sh\necho remains >\"$1\"; kill -9 $$\n"), 0o700))
	t.Setenv("PATH", stubs+":"+path)
	if err := restore(); err == nil || !strings.Contains(err.Error(), "killed") {
		t.Fatalf("got %v, want the error of mkfs", err)
	}

	t.Setenv("PATH", path)
	testkit.Must(t, restore())
	if _, err := os.Stat(string(localvolume.FormatMark(n.cfg.Owner.Root, v.pv.Name))); !os.IsNotExist(err) {
		t.Errorf("the marker remains: %v", err)
	}
	onDisk(t, v, func(dir string) { wantFiles(t, dir, newFiles()) })
}

func halfSwapped() files {
	const stage = ".holdfast-import/"
	return withStageMarker(files{stage + "foreign.json": "[]", "b": "old", stage + "old/a": "old", stage + "new/new": "monday"})
}

func TestUnfinishedSwapOnDisk(t *testing.T) {
	for name, use := range map[string]func(*testNode, *Volume) error{
		"mount": func(n *testNode, v *Volume) error { return n.checkMount(New(n.cfg), v) },
		"backup": func(n *testNode, v *Volume) error {
			_, _, err := n.read(v, SessionConfig{})
			return err
		},
		"import": func(n *testNode, v *Volume) error { return n.overwrite(Target{Volume: v}, archiveOf(v)) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			v := n.device("db", corev1.PersistentVolumeFilesystem)
			testkit.Must(t, New(n.cfg).noteDeviceSwap(v))
			n.recordStage("")
			onDisk(t, v, func(dir string) { halfSwapped().write(t, dir) })
			testkit.Must(t, use(n, v))
			onDisk(t, v, func(dir string) { wantFiles(t, dir, newFiles()) })
		})
	}
}

func TestUnfinishedSwapOnDiskThatContainerUses(t *testing.T) {
	testenv.Need(t, "root", "pivot_root")
	n := newTestNode(t)
	v := n.device("db", corev1.PersistentVolumeFilesystem)
	testkit.Must(t, New(n.cfg).noteDeviceSwap(v))
	n.recordStage("")
	onDisk(t, v, func(dir string) { halfSwapped().write(t, dir) })
	disktest.Mount(t, v.Path, n.path("mnt"), "ext4")
	startContainer(t, n.path("mnt"), "rw")
	wantError(t, n.checkMount(New(n.cfg), v), "in use by a container on this host")
	wantFiles(t, n.path("mnt"), halfSwapped())
}

// A brokenSource calls interrupt in place of reading beyond limit bytes, and then fails.
type brokenSource struct {
	archive
	Stream
	limit     int
	interrupt func()
}

func (s *brokenSource) Volume(ctx context.Context, claim string) (_ Stream, err error) {
	s.Stream, err = s.archive.Volume(ctx, claim)
	return s, err
}

func (s *brokenSource) Read(p []byte) (int, error) {
	if s.limit == 0 {
		s.interrupt()
		return 0, io.ErrClosedPipe
	}
	n, err := s.Stream.Read(p[:min(len(p), s.limit)])
	s.limit -= n
	return n, err
}

func TestKilledImportLeavesNoStageOnDisk(t *testing.T) {
	n := newTestNode(t)
	v := n.device("db", corev1.PersistentVolumeFilesystem)
	gate := New(n.cfg)
	source := &brokenSource{archive: archiveOf(v), limit: 1, interrupt: func() {
		if _, err := os.Stat(gate.deviceSwapFile(v)); err != nil {
			t.Errorf("a kill now would leave a stage that the node does not look for: %v", err)
		}
		n.wantStageRecords(1)
	}}
	wantError(t, n.overwrite(Target{Volume: v}, source), "the volume is unchanged")
	n.wantStageRecords(0)

	n.recordStage("")
	onDisk(t, v, func(dir string) {
		withStageMarker(files{"old": "friday", ".holdfast-import/new/new": "m"}).write(t, dir)
	})
	testkit.Must(t, n.checkMount(gate, v))
	onDisk(t, v, func(dir string) { wantFiles(t, dir, oldFiles()) })
}

func TestDiskThatCannotHoldOldAndNewData(t *testing.T) {
	n := newTestNode(t)
	v := n.device("db", corev1.PersistentVolumeFilesystem)
	large := files{"f": strings.Repeat("x", 4<<20)}
	onDisk(t, v, func(dir string) { large.write(t, dir) })
	a := archive{claims: map[string]files{v.Claim: large}}
	wantError(t, n.overwrite(a.targets(v)[0], a), "by deleting the claim")
}

func rawImage(v *Volume) archive {
	return archive{claims: map[string]files{v.Claim: {ImageName: strings.Repeat("n", 3*deviceChunk)}}}
}

func TestPartlyWrittenRawDevice(t *testing.T) {
	recreate := func(v *Volume) {
		v.claim.UID = "next"
		v.ClaimUID = "next"
	}
	for name, test := range map[string]struct {
		then   func(*testNode, *Volume)
		usable bool
	}{
		"nothing is done": {func(*testNode, *Volume) {}, false},
		"the import is repeated": {func(n *testNode, v *Volume) {
			testkit.Must(n.t, n.overwrite(Target{Volume: v}, rawImage(v)))
			n.wantStep("whose last 5.0MiB are left unchanged")
		}, true},
		"it is accepted as it is":       {func(n *testNode, v *Volume) { testkit.Must(n.t, New(n.cfg).Takeover(v.Path)) }, true},
		"a new claim recovers the data": {func(_ *testNode, v *Volume) { recreate(v) }, false},
		"it is wiped for a new claim": {func(n *testNode, v *Volume) {
			testkit.Must(n.t, os.WriteFile(v.Path, make([]byte, 8<<20), 0))
			recreate(v)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			v := n.device("db", corev1.PersistentVolumeBlock)
			source := &brokenSource{archive: rawImage(v), limit: deviceChunk, interrupt: func() {
				// This is the state that a kill leaves.
				wantError(t, n.checkMount(New(n.cfg), v), "partly written")
			}}
			wantError(t, n.overwrite(Target{Volume: v}, source), "partly written")
			test.then(n, v)

			gate := New(n.cfg)
			_, _, errRead := n.read(v, SessionConfig{})
			for use, err := range map[string]error{
				"mount":  n.checkMount(gate, v),
				"backup": errRead,
				"check":  n.open(SessionConfig{}).Check(t.Context(), v),
			} {
				if (err == nil) != test.usable {
					t.Errorf("%s: got %v", use, err)
				}
			}
			problems := gate.Problems(allUsed)
			if (len(problems) == 0) != test.usable {
				t.Fatalf("got the problems %v", problems)
			}
			if !test.usable && !strings.Contains(string(problems[0].Hint), "restore --claim shop/db") {
				t.Errorf("got the hint %q", problems[0].Hint)
			}
		})
	}
}

func TestRawDeviceIsUnchangedWithoutRecord(t *testing.T) {
	n := newTestNode(t)
	v := n.device("db", corev1.PersistentVolumeBlock)
	// A directory cannot be replaced by the record.
	files{"f": ""}.write(t, New(n.cfg).rawWriteFile(v.Path))
	wantError(t, n.overwrite(Target{Volume: v}, rawImage(v)), "the volume is unchanged")
	if content, err := os.ReadFile(v.Path); err != nil || !isZero(content) {
		t.Errorf("the device was written (read error: %v)", err)
	}
}
