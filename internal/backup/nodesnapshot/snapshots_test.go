package nodesnapshot

import (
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

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestExpired(t *testing.T) {
	usual := Snapshot{Index: archive.Index{ID: "this", StoreUID: "first", Objects: 40}}
	smaller, emptied, replaced, foreign, damaged := usual, usual, usual, usual, usual
	smaller.Objects, emptied.Objects, replaced.StoreUID, foreign.ID, damaged.Err = 20, 19, "second", "other", archive.ErrDamaged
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

func writerOf(n *backuptest.Node, settings nodeconfig.Snapshots) *Writer {
	gate, err := nodeconfig.SavedGate(n.Instance)
	testkit.Must(n.T, err)
	return NewWriter(WriterConfig{Instance: n.Instance, Settings: settings, Store: n.Store.Snapshot, Gate: gate, Log: slog.New(slog.DiscardHandler)})
}

// sequences returns the sequence numbers of the node's snapshots.
func sequences(n *backuptest.Node) (numbers []int) {
	n.T.Helper()
	all, err := List(n.Instance)
	testkit.Must(n.T, err)
	for _, s := range all {
		testkit.Must(n.T, s.Err)
		numbers = append(numbers, s.Sequence)
	}
	return numbers
}

func every(interval time.Duration) *metav1.Duration { return &metav1.Duration{Duration: interval} }

func TestWriter(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	s := writerOf(n, nodeconfig.Snapshots{Interval: every(time.Second), Retain: new(2)})
	for _, step := range []struct {
		name   string
		change func()
		want   []int
	}{
		{"the first", func() { n.Put("configmaps/default/a", "1") }, []int{1}},
		{"a heartbeat", func() { n.Put("leases/kube-node-lease/edge-1", "renewed") }, []int{1}},
		{"an edited object", func() { n.Put("configmaps/default/a", "2") }, []int{2, 1}},
		{"an edited manifest", func() { backuptest.WriteTree(t, n.Root, map[string]string{"manifests/web.yaml": "kind: Job"}) }, []int{3, 2}},
	} {
		step.change()
		testkit.Until(t, "a snapshot is due", func() bool { return s.attempt(t.Context()) == time.Second })
		if diff := cmp.Diff(sequences(n), step.want); diff != "" || len(s.Problems()) > 0 {
			t.Fatalf("%s: %s%v", step.name, diff, s.Problems())
		}
	}

	n.Put("configmaps/default/a", "3")
	if delay := writerOf(n, nodeconfig.Snapshots{}).attempt(t.Context()); delay < 11*time.Hour || delay >= 12*time.Hour || sequences(n)[0] != 3 {
		t.Errorf("after a restart: got snapshots %v and a delay of %v, want the rest of the interval", sequences(n), delay)
	}

	s.cfg.Store = func(w io.Writer) error {
		_, err := io.WriteString(w, strings.Repeat("garbage", 10_000))
		return err
	}
	testkit.Until(t, "a snapshot is due", func() bool { return s.attempt(t.Context()) == time.Second })
	if problems := s.Problems(); len(problems) != 1 || !strings.Contains(problems[0].Message, "damaged") || !slices.Equal(sequences(n), []int{3, 2}) {
		t.Errorf("with a damaged store: got snapshots %v and problems %v", sequences(n), problems)
	}

	latest, _ := Newest(n.Instance)
	testkit.Must(t, os.Truncate(latest.Path, latest.Size-4))
	if got, ok := Newest(n.Instance); !ok || got.Sequence != 2 {
		t.Errorf("Newest: got %d, %t; want the intact one, 2", got.Sequence, ok)
	}
	if notes := Notes(n.Instance); len(notes) != 1 || !strings.Contains(notes[0], filepath.Base(latest.Path)) {
		t.Errorf("Notes: got %q", notes)
	}
}

func TestSnapshotOverdue(t *testing.T) {
	disk := filepath.Join(t.TempDir(), "unmounted")
	settings := nodeconfig.Snapshots{Interval: every(time.Second), Dir: filepath.Join(disk, "snapshots")}
	n := backuptest.NewNode(t, nodeconfig.Config{Snapshots: settings})
	s := writerOf(n, settings)
	testkit.Run(t, s.Run)
	testkit.Until(t, "the problem is reported", func() bool { return len(s.Problems()) == 1 })
	if p := s.Problems()[0]; p.Code != health.SnapshotOverdue || p.Since.IsZero() || !strings.Contains(p.Message, disk) {
		t.Errorf("got %+v", p)
	}
	testkit.Must(t, os.Mkdir(disk, 0o700))
	testkit.Until(t, "the problem ends", func() bool { return len(s.Problems()) == 0 })
	if got := sequences(n); !slices.Equal(got, []int{1}) {
		t.Errorf("got snapshots %v, want one", got)
	}
}
