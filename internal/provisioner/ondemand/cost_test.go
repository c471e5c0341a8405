package ondemand

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/populator"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A clusterNode is like a singleNode, but in a cluster, where a populator watches the node's PersistentVolumes.
type clusterNode struct {
	singleNode
	t *testing.T
}

// startClusterNode starts a node whose populator receives each event after the given lag.
func startClusterNode(t *testing.T, lag time.Duration) clusterNode {
	t.Helper()
	n := clusterNode{t: t}
	n.client = fakewatch.NewClientset(
		&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node", Labels: map[string]string{corev1.LabelHostname: "node"}}},
		storageClass("local", dirpool.Provisioner),
	)
	// Unlike an API server, the fake ignores the label selector of a watch.
	watchAll := n.client.WatchReactionChain[0]
	n.client.PrependWatchReactor("persistentvolumes", func(a clienttesting.Action) (bool, watch.Interface, error) {
		selector := a.(clienttesting.WatchAction).GetWatchRestrictions().Labels
		_, all, err := watchAll.React(a)
		if err != nil {
			return true, nil, err
		}
		return true, watch.Filter(all, func(e watch.Event) (watch.Event, bool) {
			if !strings.Contains(selector.String(), nodeLabel) {
				select {
				case <-time.After(lag):
				case <-t.Context().Done():
				}
			}
			return e, t.Context().Err() == nil && selector.Matches(labels.Set(e.Object.(*corev1.PersistentVolume).Labels))
		}), nil
	})

	log := slog.New(slog.DiscardHandler)
	watcher := populator.New(populator.Config{Client: n.client, NodeName: "node", Cache: volumecache.New(), Log: log})
	var err error
	n.Provisioner, err = New(Config{
		Client: n.client, NodeName: "node", Namespace: "default", PodsDir: t.TempDir(),
		PVsAsOf: watcher.PVsAsOf, Events: record.NewFakeRecorder(100), Log: log,
	})
	testkit.Must(t, err)
	n.SetClasses(map[string]dirpool.Class{"local": {HostDir: t.TempDir(), Quota: dirpool.QuotaNever, Capacity: new(resource.MustParse("10Mi"))}})
	testkit.Run(t, watcher.Run)
	testkit.Run(t, n.Run)
	settle()
	return n
}

// create returns the directory of a new claim, with data.
func (n clusterNode) create(name string) (dir string) {
	n.t.Helper()
	claim := assignedClaim(name, "1Mi")
	claim.Annotations[helpers.AnnSelectedNode] = "node"
	testkit.Must(n.t, n.client.Tracker().Add(claim))
	settle()
	dir = n.pv(n.t, name).Spec.Local.Path
	writeMarker(n.t, dir, "data")
	return dir
}

// delete deletes a claim, releases its PersistentVolume, and waits for the outcome.
func (n clusterNode) delete(name string) {
	n.t.Helper()
	pv := n.pv(n.t, name)
	testkit.Must(n.t, n.client.CoreV1().PersistentVolumeClaims("default").Delete(n.t.Context(), name, metav1.DeleteOptions{}))
	pv.Status.Phase = corev1.VolumeReleased
	pv.ResourceVersion = "999"
	testkit.Must(n.t, n.client.Tracker().Update(corev1.SchemeGroupVersion.WithResource("persistentvolumes"), pv, ""))
	time.Sleep(10 * time.Second)
	settle()
}

// wantNoLists fails if the API server has had to read the objects of other nodes since the last ClearActions.
func (n clusterNode) wantNoLists() {
	n.t.Helper()
	for _, action := range n.client.Actions() {
		// The list of pods is for the unscheduled ones of one namespace.
		if action.GetVerb() == "list" && action.GetResource().Resource != "pods" {
			n.t.Errorf("got a list of %s", action.GetResource().Resource)
		}
	}
}

func (n clusterNode) capacity() *storagev1.CSIStorageCapacity {
	n.t.Helper()
	list, err := n.client.StorageV1().CSIStorageCapacities("default").List(n.t.Context(), metav1.ListOptions{})
	testkit.Must(n.t, err)
	if len(list.Items) != 1 {
		n.t.Fatalf("got the capacities %+v, want one", list.Items)
	}
	return &list.Items[0]
}

func TestVolumesInAClusterNeedNoLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startClusterNode(t, 100*time.Millisecond)
		for i := range 4 {
			name := fmt.Sprint("data-", i)
			dir := n.create(name)
			n.delete(name)
			if n.pv(t, name) != nil || readMarker(dir) != "" {
				t.Errorf("got %+v, want the volume deleted", n.entry(name))
			}
			if i == 0 {
				n.client.ClearActions() // The first deletion scans for PersistentVolumes with wrong labels.
			}
		}
		n.create("last")
		n.wantNoLists()
		if got := n.capacity().Capacity.String(); got != "9Mi" {
			t.Errorf("got the capacity %s, want 9Mi", got)
		}
	})
}

func TestIdleNodeListsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startClusterNode(t, 0)
		n.client.ClearActions()
		time.Sleep(time.Hour)
		n.wantNoLists()
	})
}

func TestOtherPVBlocksADeletionInACluster(t *testing.T) {
	for name, test := range map[string]struct {
		lag    time.Duration
		labels map[string]string
	}{
		"the watch lags":        {lag: 500 * time.Millisecond},
		"the watch is stuck":    {lag: time.Hour},
		"another node's labels": {labels: localpv.NodeLabels("other")},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startClusterNode(t, test.lag)
				dir := n.create("data")
				other := hostPathPV(dir)
				other.UID = "other"
				other.Labels = test.labels
				testkit.Must(t, n.client.Tracker().Add(other))
				n.delete("data")
				if got := n.entry("data"); !strings.Contains(got.Reason, "PersistentVolume manual") || readMarker(dir) == "" {
					t.Errorf("got %+v, want the deletion blocked", got)
				}

				testkit.Must(t, n.client.CoreV1().PersistentVolumes().Delete(t.Context(), "manual", metav1.DeleteOptions{}))
				time.Sleep(2 * syncPeriod)
				if settle(); readMarker(dir) != "" {
					t.Errorf("got %+v, want the volume deleted", n.entry("data"))
				}
			})
		})
	}
}

func TestDeletedCapacityIsRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startClusterNode(t, 0)
		testkit.Must(t, n.client.StorageV1().CSIStorageCapacities("default").Delete(t.Context(), n.capacity().Name, metav1.DeleteOptions{}))
		time.Sleep(refreshPeriod + syncPeriod)
		if got := n.capacity().Capacity.String(); got != "10Mi" {
			t.Errorf("got the capacity %s, want 10Mi", got)
		}
		testkit.Must(t, n.Ready())
	})
}
