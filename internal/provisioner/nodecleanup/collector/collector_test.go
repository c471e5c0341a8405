package collector

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	metadatafake "k8s.io/client-go/metadata/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	delay    = 65 * time.Second // not a multiple of the interval
	interval = 10 * time.Second

	warned        = "create events"
	claimDeleted  = "delete persistentvolumeclaims"
	finalized     = "patch persistentvolumes"
	volumeDeleted = "delete persistentvolumes"
)

// A fixture has a claim bound to a volume on node n1, and no such node. Tests change its fields
// before they start it.
type fixture struct {
	t      *testing.T
	pv     *v1.PersistentVolume
	claim  *v1.PersistentVolumeClaim
	cfg    Config
	client *fake.Clientset
	nodes  *metadatafake.FakeMetadataClient
}

func withFixture(t *testing.T, test func(*fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &fixture{t: t, client: fake.NewSimpleClientset(), nodes: metadatafake.NewSimpleMetadataClient(metadatafake.NewTestScheme())}
		w.claim = &v1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: "db", Name: "data", UID: "claim-1", ResourceVersion: "7"},
			Spec:       v1.PersistentVolumeClaimSpec{VolumeName: "pv"},
		}
		w.pv = &v1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: "pv", UID: "pv-1", ResourceVersion: "8"},
			Spec: v1.PersistentVolumeSpec{
				StorageClassName: "fast", NodeAffinity: anyOf(allOf(host("n1"))),
				PersistentVolumeSource:        v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: "/mnt/a"}},
				PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimDelete,
				ClaimRef:                      &v1.ObjectReference{Namespace: "db", Name: "data", UID: "claim-1"},
			},
			Status: v1.PersistentVolumeStatus{Phase: v1.VolumeBound},
		}
		w.cfg = Config{
			Client: w.client, Metadata: w.nodes, Classes: []string{"fast"}, ClaimDelay: delay, Interval: interval, Workers: 2,
			Registerer: prometheus.NewRegistry(), Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		}
		test(w)
	})
}

func (w *fixture) start() (m *metrics, stop func()) {
	w.must(w.client.Tracker().Add(w.pv))
	w.must(w.client.Tracker().Add(w.claim))
	c := New(w.cfg)
	return c.metrics, testkit.Run(w.t, c.Run)
}

func (w *fixture) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *fixture) addNode()    { w.must(w.nodes.Tracker().Create(nodesResource, node("n1", nil), "")) }
func (w *fixture) deleteNode() { w.must(w.nodes.Tracker().Delete(nodesResource, "", "n1")) }
func (w *fixture) release()    { w.pv.Status.Phase = v1.VolumeReleased }
func (w *fixture) unbind()     { w.pv.Status.Phase, w.pv.Spec.ClaimRef = v1.VolumeAvailable, nil }
func (w *fixture) retain() {
	w.pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain
}

func (w *fixture) heldBy(provisioner string) {
	w.pv.Annotations = map[string]string{"pv.kubernetes.io/provisioned-by": provisioner}
	w.pv.Finalizers = []string{"external-provisioner.volume.kubernetes.io/finalizer"}
}

// within lets time pass and checks what was written to the API meanwhile.
func (w *fixture) within(d time.Duration, want ...string) {
	w.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	var got []string
	for _, a := range w.client.Actions() {
		if !slices.Contains([]string{"get", "list", "watch"}, a.GetVerb()) {
			got = append(got, a.GetVerb()+" "+a.GetResource().Resource)
		}
		if deletion, ok := a.(clienttesting.DeleteAction); ok {
			switch p := deletion.GetDeleteOptions().Preconditions; {
			case p == nil:
				w.t.Errorf("deletion of %s: it has no preconditions", deletion.GetName())
			case *p.UID == "":
				w.t.Errorf("deletion of %s: it does not depend on the UID", deletion.GetName())
			case *p.ResourceVersion == "":
				w.t.Errorf("deletion of %s: it does not depend on the resource version", deletion.GetName())
			}
		}
	}
	w.client.ClearActions()
	if diff := cmp.Diff(want, got); diff != "" {
		w.t.Fatalf("writes (-want +got):\n%s", diff)
	}
}

// failing makes requests fail while the returned switch is on.
func failing(client *clienttesting.Fake, verb string) *atomic.Bool {
	on := new(atomic.Bool)
	client.PrependReactor(verb, "*", func(clienttesting.Action) (bool, runtime.Object, error) {
		return on.Load(), nil, errors.New("connection refused")
	})
	return on
}

func TestWhatIsDeleted(t *testing.T) {
	claim, volume := []string{warned, claimDeleted}, []string{volumeDeleted}
	for _, tc := range []struct {
		name   string
		change func(*fixture)
		want   []string
	}{
		{"bound", func(*fixture) {}, claim},
		{"bound and retained", (*fixture).retain, claim},
		{"several classes", func(w *fixture) { w.cfg.Classes = []string{"slow", "fast"} }, claim},
		{"no delay", func(w *fixture) { w.cfg.ClaimDelay = 0 }, claim},
		{"events are rejected", func(w *fixture) { failing(&w.client.Fake, "create").Store(true) }, claim},
		{"node exists", (*fixture).addNode, nil},
		{"another class", func(w *fixture) { w.cfg.Classes = []string{"slow"} }, nil},
		{"no classes", func(w *fixture) { w.cfg.Classes = nil }, nil},
		{"not local", func(w *fixture) { w.pv.Spec.Local = nil }, nil},
		{"no claim", func(w *fixture) { w.pv.Spec.ClaimRef = nil }, nil},
		{"claim is gone", func(w *fixture) { w.claim.Name = "other" }, nil},
		{"claim was recreated", func(w *fixture) { w.claim.UID = "claim-2" }, nil},
		{"claim points elsewhere", func(w *fixture) { w.claim.Spec.VolumeName = "other" }, nil},
		{"claim is terminating", func(w *fixture) { w.claim.DeletionTimestamp = new(metav1.Now()) }, nil},

		{"released", (*fixture).release, volume},
		{"available", (*fixture).unbind, volume},
		{"available and retained", func(w *fixture) { w.unbind(); w.retain() }, volume},
		{"available, node exists", func(w *fixture) { w.unbind(); w.addNode() }, nil},
		{"being bound", func(w *fixture) { w.pv.Status.Phase = v1.VolumeAvailable }, nil},
		{"released and retained", func(w *fixture) { w.release(); w.retain() }, nil},
		{"failed", func(w *fixture) { w.pv.Status.Phase = v1.VolumeFailed }, nil},
		{"directory", func(w *fixture) { w.release(); w.heldBy(directoryProvisioner) }, []string{finalized, volumeDeleted}},
		{"directory deleted by hand", func(w *fixture) {
			w.release()
			w.heldBy(directoryProvisioner)
			w.pv.DeletionTimestamp = new(metav1.Now())
		}, []string{finalized}},
		{"another's finalizer", func(w *fixture) { w.release(); w.heldBy("example.com") }, volume},
		{"terminating", func(w *fixture) { w.release(); w.pv.DeletionTimestamp = new(metav1.Now()) }, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			withFixture(t, func(w *fixture) {
				tc.change(w)
				w.start()
				w.within(3*delay, tc.want...)
			})
		})
	}
}

func TestDelayStartsOverWhenTheNodeReturns(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.addNode()
		w.start()
		w.within(time.Second)
		w.deleteNode()
		w.within(0, warned)
		w.within(delay - time.Second)
		w.addNode()
		w.within(0)
		w.deleteNode()
		w.within(delay-time.Millisecond, warned)
		w.within(time.Millisecond, claimDeleted)
	})
}

func TestClaimReplacedDuringTheDelay(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.start()
		w.within(time.Second, warned)
		w.claim.UID = "claim-2"
		w.must(w.client.Tracker().Update(v1.SchemeGroupVersion.WithResource("persistentvolumeclaims"), w.claim, "db"))
		w.within(2 * delay)
	})
}

func TestClassChangedDuringTheDelay(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.start()
		w.within(time.Second, warned)
		w.pv.Spec.StorageClassName = "precious"
		w.must(w.client.Tracker().Update(v1.SchemeGroupVersion.WithResource("persistentvolumes"), w.pv, ""))
		w.within(2 * delay)
	})
}

func TestListDropsDeletedVolumes(t *testing.T) {
	withFixture(t, func(w *fixture) {
		volumes := &volumeCache{classes: w.cfg.Classes, byName: map[string]cachedVolume{}}
		deleted := w.pv.DeepCopy()
		deleted.Name = "deleted"
		volumes.BeginList() // This list is interrupted.
		volumes.Put(deleted)
		volumes.BeginList()
		volumes.Put(w.pv)
		volumes.EndList()
		if got := volumes.lost(nodeSet{}); len(got) != 1 || got[0].name != w.pv.Name {
			w.t.Errorf("got the volumes %+v, want only %s", got, w.pv.Name)
		}
	})
}

func TestStaleCacheDeletesNothing(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.nodes.PrependWatchReactor("nodes", clienttesting.DefaultWatchReactor(watch.NewFake(), nil))
		w.start()
		w.within(time.Second, warned)
		w.addNode()
		w.within(2 * delay)
	})
}

func TestUnreadableNodesDeleteNothing(t *testing.T) {
	withFixture(t, func(w *fixture) {
		outage := failing(&w.nodes.Fake, "list")
		w.start()
		w.within(time.Second, warned)
		outage.Store(true)
		w.within(2 * delay)
		outage.Store(false)
		w.within(interval, claimDeleted)
	})
}

func TestFailuresAreRetriedAndCounted(t *testing.T) {
	check := func(w *fixture, deleted, failed prometheus.Counter) {
		if d, f := testutil.ToFloat64(deleted), testutil.ToFloat64(failed); d != 1 || f != 2 {
			w.t.Errorf("counted %v deletions and %v failures, want 1 and 2", d, f)
		}
	}
	withFixture(t, func(w *fixture) {
		outage := failing(&w.client.Fake, "delete")
		outage.Store(true)
		m, _ := w.start()
		w.within(delay+interval, warned, claimDeleted, claimDeleted)
		outage.Store(false)
		w.within(delay, claimDeleted)
		check(w, m.claimsDeleted, m.claimsFailed)
	})
	withFixture(t, func(w *fixture) {
		outage := failing(&w.client.Fake, "delete")
		outage.Store(true)
		w.release()
		m, _ := w.start()
		w.within(interval+time.Second, volumeDeleted, volumeDeleted)
		outage.Store(false)
		w.within(delay, volumeDeleted)
		check(w, m.volumesDeleted.WithLabelValues("Released"), m.volumesFailed.WithLabelValues("Released"))
	})
}

func TestDryRun(t *testing.T) {
	for want, change := range map[string]func(*fixture){"would delete claim": func(*fixture) {}, "would delete volume": (*fixture).unbind} {
		withFixture(t, func(w *fixture) {
			var log strings.Builder
			w.cfg.DryRun, w.cfg.Log = true, slog.New(slog.NewTextHandler(&log, nil))
			change(w)
			m, stop := w.start()
			w.within(3 * delay)
			if got := testutil.ToFloat64(m.orphans); got != 1 {
				w.t.Errorf("%v orphans, want 1", got)
			}
			stop()
			if strings.Count(log.String(), want) != 1 {
				w.t.Errorf("want %q once in the log:\n%s", want, &log)
			}
		})
	}
}
