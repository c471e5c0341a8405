package pvscan

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestScansAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lists atomic.Int32
		responses := make(chan error)
		client := fakewatch.NewClientset()
		client.PrependReactor("list", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
			lists.Add(1)
			return true, &v1.PersistentVolumeList{Items: make([]v1.PersistentVolume, 1)}, <-responses
		})
		shared := NewShared(client, Filter{Match: func(*v1.PersistentVolume) bool { return true }})
		testkit.Run(t, func(ctx context.Context) error {
			shared.Run(ctx)
			return nil
		})
		var callers sync.WaitGroup
		call := func(since time.Time, wantErr error) {
			callers.Go(func() {
				found, err := shared.Since(t.Context(), since)
				if !errors.Is(err, wantErr) || (err == nil && len(found) != 1) {
					t.Errorf("got %d PVs and the error %v, want the error %v", len(found), err, wantErr)
				}
			})
			synctest.Wait()
		}
		wantLists := func(want int32) {
			t.Helper()
			callers.Wait()
			if got := lists.Load(); got != want {
				t.Errorf("%d lists, want %d", got, want)
			}
		}

		// Callers that need a newer result than the running scan's share the next scan.
		start := time.Now()
		call(start, nil)
		time.Sleep(time.Second)
		call(start, nil)
		for range 10 {
			call(time.Now(), nil)
		}
		responses <- nil
		responses <- nil
		wantLists(2)

		// A finished scan serves those for whom it is new enough.
		call(start, nil)
		wantLists(2)

		// A failed scan serves no retry.
		time.Sleep(time.Second)
		later, down := time.Now(), errors.New("connection refused")
		call(later, down)
		responses <- down
		wantLists(3)
		call(later, nil)
		responses <- nil
		wantLists(4)
	})
}

func TestPartsShareOneSnapshot(t *testing.T) {
	down := errors.New("connection refused")
	for name, test := range map[string]struct {
		err                 error // of the list of the part b
		wantErr             error
		wantLists, wantFind []string
	}{
		"all parts": {
			wantLists: []string{"a", "a next", "b 7 Exact", "b next"},
			wantFind:  []string{"a", "a next", "b 7 Exact", "b next"},
		},
		"the snapshot has expired": {
			err:       apierrors.NewResourceExpired("too old"),
			wantLists: []string{"a", "a next", "b 7 Exact", "all", "all next"},
			wantFind:  []string{"all", "all next"},
		},
		"a part fails": {err: down, wantErr: down, wantLists: []string{"a", "a next", "b 7 Exact"}},
	} {
		t.Run(name, func(t *testing.T) {
			var lists []string
			client := fakewatch.NewClientset()
			client.PrependReactor("list", "persistentvolumes", func(action clienttesting.Action) (bool, runtime.Object, error) {
				o := action.(clienttesting.ListActionImpl).ListOptions
				request := strings.Join(strings.Fields(o.LabelSelector+" "+o.ResourceVersion+" "+string(o.ResourceVersionMatch)+" "+o.Continue), " ")
				lists = append(lists, request)
				if o.LabelSelector == "b" && test.err != nil {
					return true, nil, test.err
				}
				labels := map[string]string{o.LabelSelector: ""}
				page := &v1.PersistentVolumeList{ListMeta: metav1.ListMeta{ResourceVersion: "7"}, Items: []v1.PersistentVolume{
					{ObjectMeta: metav1.ObjectMeta{Name: request, Labels: labels}},
					{ObjectMeta: metav1.ObjectMeta{Name: "no match", Labels: labels}},
				}}
				if o.Continue == "" {
					page.Continue = "next"
				}
				return true, page, nil
			})

			pvs, err := Filter{
				Selector: "all",
				Match:    func(pv *v1.PersistentVolume) bool { return pv.Name != "no match" },
				Parts:    func() []string { return []string{"a", "b"} },
			}.List(t.Context(), client)
			if !errors.Is(err, test.wantErr) {
				t.Errorf("got the error %v, want %v", err, test.wantErr)
			}
			var found []string
			for _, pv := range pvs {
				found = append(found, pv.Name)
			}
			slices.Sort(found)
			if diff := cmp.Diff(test.wantFind, found); diff != "" {
				t.Errorf("PVs (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(test.wantLists, lists); diff != "" {
				t.Errorf("requests (-want +got):\n%s", diff)
			}
		})
	}
}
