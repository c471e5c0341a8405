// Package fakewatch makes the watches of client-go's fake clients behave as an API server's do.
package fakewatch

import (
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
)

// NewClientset returns a fake that differs from client-go's simple clientset in three ways. It tracks no managed
// fields either: for those, client-go would build a REST mapper at each write.
//
// Its watches deliver copies. A watch of client-go's begins with the stored objects themselves, so a
// client that drops their managed fields races with every reader.
//
// Its watches end after their TimeoutSeconds. To a client, a watch that outlives its timeout is a dead
// connection, and the backoff that follows falls at a random time.
//
// A watch that follows a list begins with the deletions since that list. A watch of client-go's begins only with
// the other changes, so its client would retain such an object for ever.
func NewClientset(objects ...runtime.Object) *fake.Clientset {
	client := fake.NewSimpleClientset(objects...)

	// The client's lock guards the map, and lets no other request run during a reactor.
	lists := map[query][]runtime.Object{}
	client.PrependReactor("list", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
		request, ok := action.(clienttesting.ListActionImpl)
		if !ok {
			return false, nil, nil
		}
		list, err := client.Tracker().List(request.GetResource(), request.GetKind(), request.GetNamespace())
		if err != nil {
			return true, nil, err
		}
		lists[queryOf(request, request.ListOptions)], err = meta.ExtractList(list)
		return err != nil, nil, err
	})
	client.PrependWatchReactor("*", func(action clienttesting.Action) (bool, watch.Interface, error) {
		request, ok := action.(clienttesting.WatchActionImpl)
		if !ok {
			return false, nil, nil
		}
		source, err := client.Tracker().Watch(request.GetResource(), request.GetNamespace(), request.ListOptions)
		if err != nil {
			return true, nil, err
		}
		if timeout := request.ListOptions.TimeoutSeconds; timeout != nil {
			time.AfterFunc(time.Duration(*timeout)*time.Second, source.Stop)
		}

		q := queryOf(request, request.ListOptions)
		missed := deletions(client.Tracker(), q.resource, lists[q])
		delete(lists, q)
		return true, newCopier(missed, source), nil
	})
	return client
}

// A query is what a list and the watch that follows it have in common.
type query struct {
	resource                  schema.GroupVersionResource
	namespace, labels, fields string
}

func queryOf(action clienttesting.Action, options metav1.ListOptions) query {
	return query{action.GetResource(), action.GetNamespace(), options.LabelSelector, options.FieldSelector}
}

// deletions returns an event for each listed object that is gone, or that another has replaced.
func deletions(tracker clienttesting.ObjectTracker, resource schema.GroupVersionResource, listed []runtime.Object) []watch.Event {
	var events []watch.Event
	for _, object := range listed {
		old := object.(metav1.Object)
		current, err := tracker.Get(resource, old.GetNamespace(), old.GetName())
		if err != nil || current.(metav1.Object).GetUID() != old.GetUID() {
			events = append(events, watch.Event{Type: watch.Deleted, Object: object})
		}
	}
	return events
}

// A copier is a watch that delivers some first events, and then copies of another watch's events.
type copier struct {
	events chan watch.Event
	stop   func()
}

func newCopier(first []watch.Event, source watch.Interface) *copier {
	stopped := make(chan struct{})
	c := &copier{events: make(chan watch.Event)}
	c.stop = sync.OnceFunc(func() {
		source.Stop()
		close(stopped)
	})
	send := func(event watch.Event) bool {
		select {
		case c.events <- *event.DeepCopy():
			return true
		case <-stopped:
			return false
		}
	}
	go func() {
		defer close(c.events)
		for _, event := range first {
			if !send(event) {
				return
			}
		}
		for event := range source.ResultChan() {
			if !send(event) {
				return
			}
		}
	}()
	return c
}

func (c *copier) ResultChan() <-chan watch.Event { return c.events }
func (c *copier) Stop()                          { c.stop() }
