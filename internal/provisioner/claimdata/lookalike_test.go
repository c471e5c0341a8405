package claimdata

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// imitations returns content with the names of stages and trashes, as a pod or an earlier release leaves it.
func imitations() map[string]files {
	const stage, trash = treetar.StageName, treetar.TrashName
	return map[string]files{
		"committed stage":   {"b": "b", stage + "/foreign.json": "[]", stage + "/old/a": "a", stage + "/new/c": "c"},
		"stage with an ID":  {"b": "b", stage + "/id-GUESSED": "", stage + "/old/a": "a", stage + "/incoming/c": "c"},
		"uncommitted stage": {"b": "b", stage + "/new/c": "c"},
		"files":             {"b": "b", stage: "s", trash: "t"},
		"trash":             {"b": "b", trash + "/pvc-db-replaced-1/a": "a"},
		"in a subdirectory": {"b": "b", "d/" + stage + "/old/a": "a", "d/" + trash + "/c": "c"},
	}
}

func (n *testNode) wantBackup(v *Volume, want files) {
	n.t.Helper()
	names, omitted, err := n.read(v, SessionConfig{})
	if err != nil || len(omitted) > 0 || !slices.Equal(names, slices.Sorted(maps.Keys(want))) {
		n.t.Errorf("a backup has %q and omits %v, with the error %v; want %v", names, omitted, err, want)
	}
}

func TestNamesInAVolumeAreOnlyData(t *testing.T) {
	for name, content := range imitations() {
		for kind, create := range map[string]func(*testNode) *Volume{
			"directory": func(n *testNode) *Volume { return n.directory("db", content) },
			"hostPath":  func(n *testNode) *Volume { return n.hostPath("db", "srv", content) },
		} {
			t.Run(name+" in a "+kind, func(t *testing.T) {
				n := newTestNode(t)
				v := create(n)
				// The records of other replacements prove nothing about this content.
				other := n.hostPath("other", "other", oldFiles())
				testkit.Must(t, n.restore(archiveOf(other), Overwrite, other))
				n.recordStage(v.Path)

				gate := New(n.cfg)
				testkit.Must(t, n.checkMount(gate, v))
				testkit.Must(t, gate.CheckHostPath(t.Context(), v.Path, false))
				testkit.Must(t, gate.CheckHostPath(t.Context(), v.Path+"/d/below", false))
				if hidden := gate.TrashesIn(v.Path); len(hidden) > 0 {
					t.Errorf("containers do not see %q", hidden)
				}
				n.wantBackup(v, content)

				testkit.Must(t, n.restore(archiveOf(v), Overwrite, v))
				n.wantBackup(v, newFiles())
				testkit.Must(t, n.undo())
				n.wantBackup(v, content)
				testkit.Must(t, n.restore(archive{claims: map[string]files{v.Claim: content}}, Overwrite, v))
				n.wantBackup(v, content)
				n.wantStageRecords(0)
			})
		}
	}
}

// If a volume is a whole filesystem, the node needs the name of the trash for itself.
func TestNamesDoNotObstructTheTrashInAVolume(t *testing.T) {
	for name, content := range imitations() {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			smallDisk(t, n.path("disk"), "8m")
			v := n.hostPath("db", "disk", oldFiles())
			for range 2 {
				testkit.Must(t, n.restore(archive{claims: map[string]files{v.Claim: content}}, Overwrite, v))
				// A file in the way of the trash has another name.
				if names, _, err := n.read(v, SessionConfig{}); err != nil || len(names) != len(content) {
					t.Errorf("a backup has %q, %v; want %v", names, err, content)
				}
			}
			testkit.Must(t, n.undo())
			testkit.Must(t, n.undo())
			n.wantBackup(v, oldFiles())
		})
	}
}

func TestBackupOmitsWhatTheRecordsName(t *testing.T) {
	n := newTestNode(t)
	smallDisk(t, n.path("disk"), "8m")
	inner := n.hostPath("inner", "disk/inner", oldFiles())
	testkit.Must(t, n.restore(archiveOf(inner), Overwrite, inner))
	withStageMarker(files{treetar.StageName + "/new/download": "d"}).write(t, inner.Path)
	n.recordStage(inner.Path)
	n.wantBackup(HostDirectory(n.path("disk")), files{"inner/new": ""})
}

func TestTrashThatARestoreCreatesMeanwhileStays(t *testing.T) {
	n := newTestNode(t)
	smallDisk(t, n.path("disk"), "8m")
	volumes := []*Volume{n.hostPath("inner", "disk/inner", oldFiles()), n.hostPath("outer", "disk", oldFiles())}
	testkit.Must(t, n.restore(archiveOf(volumes...), Overwrite, volumes...))
	testkit.Must(t, n.undo())
	wantFiles(t, volumes[0].Path, oldFiles())
}

func TestStageWithoutRecordIsReported(t *testing.T) {
	content := imitations()["committed stage"]
	for name, setUp := range map[string]func(*testNode, *Gate) (_ *Volume, start func() error){
		"claim": func(n *testNode, g *Gate) (*Volume, func() error) {
			v := n.directory("db", content)
			return v, func() error { return n.checkMount(g, v) }
		},
		"above a hostPath": func(n *testNode, g *Gate) (*Volume, func() error) {
			content.write(n.t, n.path("srv"))
			return HostDirectory(n.path("srv")), func() error { return g.CheckHostPath(t.Context(), n.path("srv/db"), false) }
		},
		"device": func(n *testNode, g *Gate) (*Volume, func() error) {
			v := n.device("db", corev1.PersistentVolumeFilesystem)
			onDisk(n.t, v, func(dir string) { content.write(n.t, dir) })
			testkit.Must(n.t, g.noteDeviceSwap(v))
			return v, func() error { return n.checkMount(g, v) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			gate := New(n.cfg)
			v, start := setUp(n, gate)
			for range 2 {
				testkit.Must(t, start())
				problems := gate.Problems(allUsed)
				if len(problems) != 1 || problems[0].Severity != health.Warning || !strings.Contains(string(problems[0].Hint), "--overwrite") {
					t.Fatalf("got the problems %v, want one warning", problems)
				}
			}

			testkit.Must(t, n.overwrite(Target{Volume: v}, archiveOf(v)))
			testkit.Must(t, start())
			if problems := gate.Problems(allUsed); len(problems) > 0 {
				t.Errorf("after the remedy: got %v", problems)
			}
		})
	}
}

// An earlier release has entered the restore in the undo log, and was killed during the swap.
func TestUndoOfStageWithoutRecord(t *testing.T) {
	n := newTestNode(t)
	content := imitations()["committed stage"]
	v := n.hostPath("db", "srv", content)
	plan, err := n.open(SessionConfig{}).Plan(t.Context(), archiveOf(v).targets(v), PlanOptions{Conflict: Overwrite})
	testkit.Must(t, err)
	plan.begin()

	wantError(t, n.undo(), "may have only a part of its files")
	wantFiles(t, v.Path, content)
}

func TestStageRecordOutlastsMissingDisk(t *testing.T) {
	n := newTestNode(t)
	smallDisk(t, n.path("disk"), "8m")
	record := New(n.cfg).newStageRecord(filesystem{dir: n.path("disk")})
	record.Path = n.path("bare") // It stands for the mount point without its disk.
	testkit.Must(t, os.Mkdir(record.Path, 0o755))
	testkit.Must(t, record.save())
	testkit.Must(t, New(n.cfg).CheckHostPath(t.Context(), record.Path, false))
	n.wantStageRecords(1)
}

func TestRestoreWithFullRootDirectory(t *testing.T) {
	n := newTestNode(t)
	smallDisk(t, n.cfg.Owner.Root, "1m")
	smallDisk(t, n.path("disk"), "8m")
	files{"filler": strings.Repeat("x", 1<<20)}.write(t, n.cfg.Owner.Root)
	v := n.hostPath("db", "disk/db", oldFiles())
	source := &brokenSource{archive: archiveOf(v), limit: 1, interrupt: func() { n.wantStageRecords(1) }}
	wantError(t, n.overwrite(Target{Volume: v}, source), "closed pipe")
}

func TestTooDeepVolume(t *testing.T) {
	deep := files{strings.Repeat("d/", 1600) + "f": ""}
	for name, create := range map[string]func(*testNode) *Volume{
		"directory": func(n *testNode) *Volume { return n.directory("db", deep) },
		"device": func(n *testNode) *Volume {
			v := n.device("db", corev1.PersistentVolumeFilesystem)
			onDisk(n.t, v, func(dir string) { deep.write(n.t, dir) })
			return v
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			v := create(n)
			_, err := n.open(SessionConfig{}).Survey(t.Context(), v)
			wantError(t, err, "nested too deeply")

			testkit.Must(t, n.overwrite(Target{Volume: v}, archiveOf(v)))
			n.wantBackup(v, newFiles())
		})
	}
}
