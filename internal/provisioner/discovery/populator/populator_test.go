package populator

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	goruntime "runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func newPV(node, name, version string) *v1.PersistentVolume {
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{
		Name: name, UID: types.UID(name), ResourceVersion: version,
		Annotations: map[string]string{localpv.AnnProvisionedBy: "local-volume-provisioner-" + node},
	}}
	pv.Spec.Local = &v1.LocalVolumeSource{Path: "/disk"}
	return pv
}

func setUp() (*fake.Clientset, *Populator) {
	client := fakewatch.NewClientset(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "me", Labels: map[string]string{v1.LabelHostname: "me"}}})
	return client, New(Config{Client: client, NodeName: "me", Cache: volumecache.New(), Log: slog.New(slog.DiscardHandler)})
}

func TestForeignPVsAreNotKept(t *testing.T) {
	const pages = 20
	client, p := setUp()
	var foreign []weak.Pointer[v1.LocalVolumeSource] // one of each page
	client.PrependReactor("list", "persistentvolumes", func(a clienttesting.Action) (bool, runtime.Object, error) {
		options := a.(clienttesting.ListActionImpl).ListOptions
		n, _ := strconv.Atoi(options.Continue)
		page := &v1.PersistentVolumeList{Items: []v1.PersistentVolume{*newPV("me", fmt.Sprint(n), "")}}
		for range options.Limit - 1 {
			page.Items = append(page.Items, *newPV("other", "", ""))
		}
		foreign = append(foreign, weak.Make(page.Items[1].Spec.Local))
		if n+1 < pages {
			page.Continue = fmt.Sprint(n + 1)
			return true, page, nil
		}
		goruntime.GC()
		for i, pointer := range foreign[:n-1] {
			if pointer.Value() != nil {
				t.Errorf("page %d is still in memory while the last is read", i)
			}
		}
		return true, page, nil
	})
	err := p.Once(t.Context())
	if live, _ := p.cfg.Cache.PVsAt("/disk"); err != nil || len(live) != pages {
		t.Errorf("%d PVs, %v; want %d", len(live), err, pages)
	}
}

func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, p := setUp()
		client.PrependReactor("list", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, &v1.PersistentVolumeList{ListMeta: metav1.ListMeta{ResourceVersion: "listed"}}, nil
		})
		versions, watches := make(chan string, 1), make(chan *watch.FakeWatcher, 1)
		client.PrependWatchReactor("persistentvolumes", func(a clienttesting.Action) (bool, watch.Interface, error) {
			w := watch.NewFake()
			versions <- a.(clienttesting.WatchAction).GetWatchRestrictions().ResourceVersion
			watches <- w
			return true, w, nil
		})
		testkit.Run(t, p.Run)
		next := func(wantVersion string, wantLive, wantDeleted int) *watch.FakeWatcher {
			t.Helper()
			time.Sleep(time.Minute)
			live, deleted := p.cfg.Cache.PVsAt("/disk")
			switch got := <-versions; {
			case got != wantVersion:
				t.Errorf("the version of the watch: got %q, want %q", got, wantVersion)
			case len(live) != wantLive:
				t.Errorf("live PVs: got %v, want %v", len(live), wantLive)
			case len(deleted) != wantDeleted:
				t.Errorf("deleted PVs: got %v, want %v", len(deleted), wantDeleted)
			}
			return <-watches
		}
		w := next("listed", 0, 0)
		w.Add(newPV("me", "a", "1"))
		w.Add(newPV("me", "b", "2"))
		w.Add(newPV("other", "c", "3"))
		w.Error(&apierrors.NewServiceUnavailable("restarting").ErrStatus)
		w = next("3", 2, 0)
		w.Delete(newPV("me", "a", "4"))
		w.Error(&apierrors.NewResourceExpired("too old").ErrStatus)
		next("listed", 0, 1) // the end of b was not seen
	})
}

func TestInterruptedWatchPermitsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, p := setUp()
		client.PrependReactor("list", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, &v1.PersistentVolumeList{ListMeta: metav1.ListMeta{ResourceVersion: "1"}}, nil
		})
		var down atomic.Bool
		first := watch.NewFake()
		var watches atomic.Int32
		client.PrependWatchReactor("persistentvolumes", func(clienttesting.Action) (bool, watch.Interface, error) {
			if down.Load() {
				return true, nil, apierrors.NewServiceUnavailable("restarting")
			}
			if watches.Add(1) == 1 {
				return true, first, nil
			}
			return true, watch.NewFake(), nil
		})
		testkit.Run(t, p.Run)
		<-p.Synced()
		due := time.Now()
		check := func(wantErr error, wantLists int) {
			t.Helper()
			client.ClearActions()
			if _, err := p.Verify(t.Context(), due); !errors.Is(err, wantErr) {
				t.Errorf("Verify: %v, want %v", err, wantErr)
			}
			if _, err := p.ListPVs(t.Context(), due); !errors.Is(err, wantErr) {
				t.Errorf("ListPVs: %v, want %v", err, wantErr)
			}
			if got := countActions(client, "list"); got != wantLists {
				t.Errorf("%d lists, want %d", got, wantLists)
			}
		}
		check(nil, 2)
		check(nil, 0)

		down.Store(true)
		first.Stop()
		time.Sleep(time.Minute)
		check(errWatchInterrupted, 0)
		if got := p.Warnings(); len(got) != 1 {
			t.Errorf("during the interruption: got the warnings %q, want one", got)
		}

		down.Store(false)
		time.Sleep(2 * time.Minute)
		check(nil, 2) // the scans from before the interruption are not reused
		if got := p.Warnings(); len(got) != 0 {
			t.Errorf("after the interruption: got the warnings %q", got)
		}
	})
}

func countActions(client *fake.Clientset, verb string) int {
	count := 0
	for _, action := range client.Actions() {
		if action.Matches(verb, "persistentvolumes") {
			count++
		}
	}
	return count
}

// pvOn returns a PV for a disk of one node, with the labels of a possibly different one.
func pvOn(hostname, labelledFor string) *v1.PersistentVolume {
	pv := newPV(hostname, hostname, "1")
	pv.Annotations = nil
	pv.Labels = localpv.NodeLabels(labelledFor)
	onHost := v1.NodeSelectorRequirement{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: []string{hostname}}
	pv.Spec.NodeAffinity = &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{
		NodeSelectorTerms: []v1.NodeSelectorTerm{{MatchExpressions: []v1.NodeSelectorRequirement{onHost}}},
	}}
	return pv
}

func TestCopiesAreUnlabelled(t *testing.T) {
	var twin string // a node with the same hash
	for i := 0; twin == ""; i++ {
		if name := fmt.Sprint("node-", i); maps.Equal(localpv.NodeLabels(name), localpv.NodeLabels("me")) {
			twin = name
		}
	}
	createdBy := func(node string, pv *v1.PersistentVolume) *v1.PersistentVolume {
		pv.Annotations = newPV(node, "", "").Annotations
		return pv
	}
	for name, test := range map[string]struct {
		pv          *v1.PersistentVolume
		wantPatches int
	}{
		"own":                         {pvOn("me", "me"), 0},
		"another node's":              {pvOn("other", "other"), 0},
		"a copy":                      {pvOn("other", "me"), 1},
		"a copy with its annotations": {createdBy("me", pvOn("other", "me")), 1},
		"same hash, by its hostname":  {pvOn(twin, twin), 0},
		"same hash, by its creator":   {createdBy(twin+"-01234567-0123-0123-0123-0123456789ab", pvOn("host", twin)), 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, p := setUp()
				pvs := client.CoreV1().PersistentVolumes()
				if _, err := pvs.Create(t.Context(), test.pv, metav1.CreateOptions{}); err != nil {
					t.Fatal(err)
				}
				testkit.Run(t, p.Run)
				time.Sleep(time.Minute)
				got, err := pvs.Get(t.Context(), test.pv.Name, metav1.GetOptions{})
				if err != nil {
					t.Fatal(err)
				}
				if unlabelled := len(got.Labels) == 0; unlabelled != (test.wantPatches > 0) {
					t.Errorf("the labels are %v", got.Labels)
				}

				// Labels that another process restores are left unchanged.
				if _, err := pvs.Update(t.Context(), test.pv, metav1.UpdateOptions{}); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				if got := countActions(client, "patch"); got != test.wantPatches {
					t.Errorf("%d patches, want %d", got, test.wantPatches)
				}
			})
		})
	}
}

func TestScanUsesPresentLabels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, p := setUp()
		pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "hand-made"}}
		pv.Spec.Local = &v1.LocalVolumeSource{Path: "/disk"}
		selectsLabel := v1.NodeSelectorRequirement{Key: "db", Operator: v1.NodeSelectorOpExists}
		pv.Spec.NodeAffinity = &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{
			NodeSelectorTerms: []v1.NodeSelectorTerm{{MatchExpressions: []v1.NodeSelectorRequirement{selectsLabel}}},
		}}
		if err := client.Tracker().Add(pv); err != nil {
			t.Fatal(err)
		}
		testkit.Run(t, p.Run)
		<-p.Synced()
		due := time.Now()
		if pvs, err := p.ListPVs(t.Context(), due); err != nil || len(pvs) != 0 {
			t.Fatalf("without the label: got %d PVs, %v; want none", len(pvs), err)
		}

		time.Sleep(time.Second)
		node := p.cfg.Cache.Node().DeepCopy()
		node.Labels["db"] = ""
		if _, err := client.CoreV1().Nodes().Update(t.Context(), node, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		if pvs, err := p.ListPVs(t.Context(), due); err != nil || len(pvs) != 1 {
			t.Errorf("with the label: got %d PVs, %v; want one", len(pvs), err)
		}
	})
}
