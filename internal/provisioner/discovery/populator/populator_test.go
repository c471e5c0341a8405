package populator

import (
	"fmt"
	"log/slog"
	goruntime "runtime"
	"strconv"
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
	client := fake.NewClientset(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "me", Labels: map[string]string{v1.LabelHostname: "me"}}})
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
			if got := <-versions; got != wantVersion || len(live) != wantLive || len(deleted) != wantDeleted {
				t.Errorf("from %q with %d PVs and %d deleted, want %q, %d, %d", got, len(live), len(deleted), wantVersion, wantLive, wantDeleted)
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
