package claimdata

import (
	"archive/tar"
	"bytes"
	"context"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) {
	disktest.Isolate()
	m.Run()
}

// files is the content of a volume, by relative path.
type files map[string]string

func (f files) write(t *testing.T, dir string) {
	t.Helper()
	testkit.Must(t, os.MkdirAll(dir, 0o755))
	for name, content := range f {
		testkit.Must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		testkit.Must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644))
	}
}

func wantFiles(t *testing.T, dir string, want files) {
	t.Helper()
	got := files{}
	testkit.Must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if name == treetar.TrashName {
			return fs.SkipDir
		}
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		got[name] = string(content)
		return err
	}))
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("%s (-got +want):\n%.2000s", dir, diff)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}

// A testNode is the storage of a stopped node, in a directory that stands for its host.
type testNode struct {
	t       *testing.T
	host    string
	cfg     Config
	objects Objects
	steps   []string // of all its sessions
}

func newTestNode(t *testing.T) *testNode {
	t.Helper()
	return newTestNodeIn(t, fspath.Real(t.TempDir()))
}

func newTestNodeIn(t *testing.T, host string) *testNode {
	t.Helper()
	n := &testNode{t: t, host: host}
	root := n.path("root")
	testkit.Must(t, os.MkdirAll(root, 0o755))
	n.cfg = Config{
		Owner:             dirpool.Node{ID: "own", Root: root, StateDir: filepath.Join(root, "disk-records"), New: true},
		DefaultClass:      "local",
		DefaultPool:       dirpool.Pool(filepath.Join(root, "volumes")),
		PodsDir:           filepath.Join(root, "pods"),
		ExportedFile:      filepath.Join(root, "exported.json"),
		WaitForDisks:      true,
		EvictionThreshold: func(int64) int64 { return 0 },
	}
	n.setClass(dirpool.Class{HostDir: string(n.cfg.DefaultPool), Quota: dirpool.QuotaNever})
	return n
}

func (n *testNode) path(name string) string { return filepath.Join(n.host, name) }

func (n *testNode) setClass(class dirpool.Class) {
	n.cfg.Classes = map[string]dirpool.Class{"local": class}
}

func (n *testNode) pool() dirpool.Pool { return n.cfg.Classes["local"].Pool() }

func (n *testNode) Step(text string)   { n.steps = append(n.steps, text) }
func (n *testNode) Detail(text string) { n.Step(text) }
func (*testNode) Begin(string, int64)  {}
func (*testNode) Add(int64)            {}

func (n *testNode) open(cfg SessionConfig) *Session {
	cfg.Progress = n
	s := New(n.cfg).Open(cfg)
	s.SetObjects(n.objects)
	n.t.Cleanup(func() { testkit.Must(n.t, s.Close()) })
	return s
}

// bind adds the claim shop/NAME, which is bound to a PersistentVolume with that source.
func (n *testNode) bind(name string, source corev1.PersistentVolumeSource) *Volume {
	n.t.Helper()
	size := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("8Mi")}
	claim := &corev1.PersistentVolumeClaim{}
	claim.Namespace = "shop"
	claim.Name = name
	claim.UID = types.UID(name)
	claim.Spec.VolumeName = "pvc-" + name
	claim.Spec.Resources.Requests = size
	pv := &corev1.PersistentVolume{}
	pv.Name = "pvc-" + name
	pv.UID = types.UID("pv-" + name)
	pv.Spec = corev1.PersistentVolumeSpec{
		PersistentVolumeSource:        source,
		Capacity:                      size,
		ClaimRef:                      &corev1.ObjectReference{Namespace: "shop", Name: name, UID: claim.UID},
		PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimDelete,
	}
	pv.Status.Phase = corev1.VolumeBound
	n.objects.Claims = append(n.objects.Claims, claim)
	n.objects.Volumes = append(n.objects.Volumes, pv)
	v, err := n.objects.Find("shop/" + name)
	testkit.Must(n.t, err)
	return v
}

// hostPath adds a claim on a directory of the host, which does not exist if content is nil.
func (n *testNode) hostPath(name, dir string, content files) *Volume {
	n.t.Helper()
	if content != nil {
		content.write(n.t, n.path(dir))
	}
	return n.bind(name, corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: n.path(dir)}})
}

// directory adds a claim with a directory volume, which is lost if content is nil.
func (n *testNode) directory(name string, content files) *Volume {
	n.t.Helper()
	dir := dirpool.DirName("pvc-"+name, "shop", name)
	v := n.bind(name, corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: n.pool().Path(dir)}})
	if content != nil {
		n.addVolume(dir, *fromBackup(v).Record, content)
	}
	return v
}

// addVolume adds a volume to the pool.
func (n *testNode) addVolume(name string, record dirpool.Record, content files) {
	n.t.Helper()
	record.Bytes = 8 << 20
	testkit.Must(n.t, n.cfg.Owner.Register(n.pool()))
	testkit.Must(n.t, n.pool().Import(n.t.Context(), name, record, n.cfg.Classes["local"].Quota, func(dir string) error {
		content.write(n.t, dir)
		return nil
	}))
}

// fromBackup returns a volume as it is read from the index of a backup.
func fromBackup(v *Volume) *Volume {
	saved := &Volume{Claim: v.Claim, ClaimUID: v.ClaimUID, Kind: v.Kind, Path: v.Path, Spec: v.Spec}
	if v.Kind == Directory {
		saved.Record = &dirpool.Record{Version: 1, Claim: v.Claim, Bytes: 8 << 20, ClaimUID: v.ClaimUID, PVUID: v.pv.UID}
	}
	return saved
}

// trash returns the directories with the data of the deleted volumes.
func (n *testNode) trash() (dirs []string) {
	n.t.Helper()
	contents, err := n.pool().Read()
	testkit.Must(n.t, err)
	for name := range contents.Deleted {
		dirs = append(dirs, n.pool().DeletedPath(name))
	}
	return dirs
}

// An archive is a Source.
type archive struct {
	claims map[string]files
	damage error // found at its end
}

func (a archive) Volume(_ context.Context, claim string) (Stream, error) {
	var stream bytes.Buffer
	w := tar.NewWriter(&stream)
	for _, name := range slices.Sorted(maps.Keys(a.claims[claim])) {
		content := a.claims[claim][name]
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(content)), Uid: os.Getuid(), Gid: os.Getgid()}); err != nil {
			return nil, err
		}
		if _, err := w.Write([]byte(content)); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return tar.NewReader(&stream), err
}

func (a archive) Finish(context.Context) error { return a.damage }

func (a archive) targets(volumes ...*Volume) (targets []Target) {
	for _, v := range volumes {
		target := Target{Volume: v, Excluded: v.Uncovered}
		target.Need.Add(0, true)
		for _, content := range a.claims[v.Claim] {
			target.Need.Add(int64(len(content)), false)
		}
		targets = append(targets, target)
	}
	return targets
}

// restore gives volumes the data of an archive, and adds the plan's notes to the steps.
func (n *testNode) restore(a archive, conflict Conflict, volumes ...*Volume) error {
	plan, err := n.open(SessionConfig{}).Plan(n.t.Context(), a.targets(volumes...), PlanOptions{Conflict: conflict})
	if err != nil {
		return err
	}
	for _, c := range plan.Changes {
		n.steps = append(n.steps, c.Notes...)
	}
	return plan.Apply(n.t.Context(), a)
}

func (n *testNode) wantStep(text string) {
	n.t.Helper()
	if !strings.Contains(strings.Join(n.steps, "\n"), text) {
		n.t.Errorf("no step has %q: %q", text, n.steps)
	}
}

// read returns the names of the regular files that a backup of a volume holds, and what it omits.
func (n *testNode) read(v *Volume, cfg SessionConfig) (names []string, omitted []Omission, _ error) {
	s := n.open(cfg)
	omitted, err := s.Survey(n.t.Context(), v)
	if err != nil {
		return nil, nil, err
	}
	var stream bytes.Buffer
	w := s.NewWriter(&stream)
	testkit.Must(n.t, s.Read(n.t.Context(), []*Volume{v}, w, func(string) string { return "." }))
	testkit.Must(n.t, w.Close())
	for r := tar.NewReader(&stream); ; {
		h, err := r.Next()
		if err != nil {
			slices.Sort(names)
			return names, omitted, nil // it is the end of what was just written
		}
		if h.Typeflag == tar.TypeReg {
			names = append(names, filepath.Clean(h.Name))
		}
	}
}

func (n *testNode) checkMount(g *Gate, v *Volume) error {
	return g.CheckMount(n.t.Context(), v.pv, v.claim)
}

// withStageMarker returns content whose stage is the one that recordStage records.
func withStageMarker(content files) files {
	content[treetar.StageName+"/id-TEST"] = ""
	return content
}

// recordStage records that the node has created a stage at path. With an empty path, the record has no content.
func (n *testNode) recordStage(path string) {
	n.t.Helper()
	file := filepath.Join(n.cfg.Owner.StateDir, "stage-TEST.json")
	if path == "" {
		testkit.WriteFile(n.t, file, "")
		return
	}
	record := New(n.cfg).newStageRecord(filesystem{dir: path})
	record.file = file
	testkit.Must(n.t, record.save())
}

func (n *testNode) wantStageRecords(want int) {
	n.t.Helper()
	if got := New(n.cfg).stageRecords(); len(got) != want {
		n.t.Errorf("got %d records of stages, want %d", len(got), want)
	}
}
