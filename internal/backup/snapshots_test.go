package backup

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestExpired(t *testing.T) {
	usual := Snapshot{Index: Index{ID: "this", StoreUID: "first", Objects: 40}}
	smaller, emptied, replaced, foreign, damaged := usual, usual, usual, usual, usual
	smaller.Objects, emptied.Objects, replaced.StoreUID, foreign.ID, damaged.Err = 20, 19, "second", "other", ErrDamaged
	for name, test := range map[string]struct {
		newestFirst []Snapshot
		want        []int
	}{
		"as many as are retained":       {[]Snapshot{usual, usual}, nil},
		"more":                          {[]Snapshot{usual, usual, usual, usual}, []int{2, 3}},
		"half of the objects remain":    {[]Snapshot{smaller, smaller, usual}, []int{2}},
		"most objects are gone":         {[]Snapshot{emptied, emptied, emptied, usual, usual}, []int{2}},
		"the objects are back":          {[]Snapshot{usual, usual, emptied, usual}, []int{2, 3}},
		"the store was replaced":        {[]Snapshot{replaced, replaced, replaced, usual, usual}, []int{2}},
		"newer snapshots are damaged":   {[]Snapshot{damaged, damaged, usual, usual}, nil},
		"an old snapshot is damaged":    {[]Snapshot{usual, usual, damaged}, []int{2}},
		"another node in the directory": {[]Snapshot{usual, usual, foreign, foreign, foreign}, nil},
	} {
		for i := range test.newestFirst {
			test.newestFirst[i].Size = int64(i)
		}
		var got []int
		for _, s := range expired(test.newestFirst, "this", 2) {
			got = append(got, int(s.Size))
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

// A testNode is a root directory with a real store, and nothing else of a node.
type testNode struct {
	*instance.Instance
	t     *testing.T
	store *etcdstore.Store
}

func newTestNode(t *testing.T, cfg nodeconfig.Config) *testNode {
	t.Helper()
	root := t.TempDir()
	tree(t, root, map[string]string{
		"instance.json":      `{"version": 1, "id": "0a1b2c", "subnet": "10.99.0.0/24"}`,
		"manifests/web.yaml": "kind: Pod",
		"pki/ca.key":         "key",
		"state/applied.json": "{}",
	})
	in, err := instance.Open(root)
	testkit.Must(t, err)
	cfg.RootDir, cfg.NodeName = in.Root, "edge-1"
	cfg, err = cfg.Complete()
	testkit.Must(t, err)
	testkit.Must(t, nodeconfig.Save(in, cfg))
	runDir, err := os.MkdirTemp("", "store-") //nolint:usetesting // the path of a socket must be short
	testkit.Must(t, err)
	store, err := etcdstore.Open(t.Context(), etcdstore.Config{Dir: filepath.Join(runDir, "data"), RunDir: runDir, Log: slog.New(slog.DiscardHandler)})
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, errors.Join(store.Close(), os.RemoveAll(runDir))) })
	return &testNode{in, t, store}
}

func (n *testNode) put(key, value string) {
	n.t.Helper()
	_, err := n.store.Client().Put(n.t.Context(), etcdstore.KeyPrefix+"/"+key, value)
	testkit.Must(n.t, err)
}

func (n *testNode) snapshotter(settings nodeconfig.Snapshots) *Snapshotter {
	gate, err := nodeconfig.SavedGate(n.Instance)
	testkit.Must(n.t, err)
	return NewSnapshotter(SnapshotterConfig{Instance: n.Instance, Settings: settings, Store: n.store.Snapshot, Gate: gate, Log: slog.New(slog.DiscardHandler)})
}

// sequences returns the sequence numbers of the node's snapshots.
func (n *testNode) sequences() (numbers []int) {
	n.t.Helper()
	all, err := Snapshots(n.Instance)
	testkit.Must(n.t, err)
	for _, s := range all {
		testkit.Must(n.t, s.Err)
		numbers = append(numbers, s.Sequence)
	}
	return numbers
}

func every(interval time.Duration) *metav1.Duration { return &metav1.Duration{Duration: interval} }

func TestSnapshotter(t *testing.T) {
	n := newTestNode(t, nodeconfig.Config{})
	s := n.snapshotter(nodeconfig.Snapshots{Interval: every(time.Second), Retain: new(2)})
	for _, step := range []struct {
		name   string
		change func()
		want   []int
	}{
		{"the first", func() { n.put("configmaps/default/a", "1") }, []int{1}},
		{"a heartbeat", func() { n.put("leases/kube-node-lease/edge-1", "renewed") }, []int{1}},
		{"an edited object", func() { n.put("configmaps/default/a", "2") }, []int{2, 1}},
		{"an edited manifest", func() { tree(t, n.Root, map[string]string{"manifests/web.yaml": "kind: Job"}) }, []int{3, 2}},
	} {
		step.change()
		testkit.Until(t, "a snapshot is due", func() bool { return s.attempt() == time.Second })
		if diff := cmp.Diff(n.sequences(), step.want); diff != "" || len(s.Problems()) > 0 {
			t.Fatalf("%s: %s%v", step.name, diff, s.Problems())
		}
	}

	n.put("configmaps/default/a", "3")
	if delay := n.snapshotter(nodeconfig.Snapshots{}).attempt(); delay < 11*time.Hour || delay >= 12*time.Hour || n.sequences()[0] != 3 {
		t.Errorf("after a restart: got snapshots %v and a delay of %v, want the rest of the interval", n.sequences(), delay)
	}

	s.cfg.Store = func(w io.Writer) error {
		_, err := io.WriteString(w, strings.Repeat("garbage", 10_000))
		return err
	}
	testkit.Until(t, "a snapshot is due", func() bool { return s.attempt() == time.Second })
	if problems := s.Problems(); len(problems) != 1 || !strings.Contains(problems[0].Message, "damaged") || !slices.Equal(n.sequences(), []int{3, 2}) {
		t.Errorf("with a damaged store: got snapshots %v and problems %v", n.sequences(), problems)
	}

	latest, _ := NewestSnapshot(n.Instance)
	testkit.Must(t, os.Truncate(latest.Path, latest.Size-4))
	if got, ok := NewestSnapshot(n.Instance); !ok || got.Sequence != 2 {
		t.Errorf("NewestSnapshot: got %d, %t; want the intact one, 2", got.Sequence, ok)
	}
	if notes := SnapshotNotes(n.Instance); len(notes) != 1 || !strings.Contains(notes[0], filepath.Base(latest.Path)) {
		t.Errorf("SnapshotNotes: got %q", notes)
	}
}

func TestSnapshotOverdue(t *testing.T) {
	disk := filepath.Join(t.TempDir(), "unmounted")
	settings := nodeconfig.Snapshots{Interval: every(time.Second), Dir: filepath.Join(disk, "snapshots")}
	n := newTestNode(t, nodeconfig.Config{Snapshots: settings})
	s := n.snapshotter(settings)
	testkit.Run(t, s.Run)
	testkit.Until(t, "the problem is reported", func() bool { return len(s.Problems()) == 1 })
	if p := s.Problems()[0]; p.Code != health.SnapshotOverdue || p.Since.IsZero() || !strings.Contains(p.Message, disk) {
		t.Errorf("got %+v", p)
	}
	testkit.Must(t, os.Mkdir(disk, 0o700))
	testkit.Until(t, "the problem ends", func() bool { return len(s.Problems()) == 0 })
	if got := n.sequences(); !slices.Equal(got, []int{1}) {
		t.Errorf("got snapshots %v, want one", got)
	}
}

func TestAbandonedTempFiles(t *testing.T) {
	dir := t.TempDir()
	killed, err := newTempFile(dir, reserve{})
	testkit.Must(t, err)
	testkit.Must(t, killed.Close())
	slow, err := newTempFile(dir, reserve{})
	testkit.Must(t, err)
	defer slow.Close()
	yesterday := time.Now().Add(-24 * time.Hour)
	testkit.Must(t, os.Chtimes(killed.Name(), yesterday, yesterday))
	testkit.Must(t, os.Chtimes(slow.Name(), yesterday, yesterday))
	tooLarge, err := newTempFile(dir, reserve{node: 1 << 62})
	testkit.Must(t, err)
	if _, err := io.WriteString(tooLarge.writer(), "x"); err == nil || !strings.Contains(err.Error(), "no space left") {
		t.Errorf("a write into the reserve: got %v", err)
	}
	testkit.Must(t, tooLarge.remove())
	if diff := cmp.Diff(readTree(t, dir), map[string]string{filepath.Base(slow.Name()): ""}); diff != "" {
		t.Error(diff)
	}
}
