// Package fakewatch makes the watches of client-go's fake clients behave as an API server's do.
package fakewatch

import (
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
)

// NewClientset returns a fake that differs from client-go's in two ways.
//
// Its watches deliver copies. A watch of client-go's begins with the stored objects themselves, so a
// client that drops their managed fields races with every reader.
//
// Its watches end after their TimeoutSeconds. To a client, a watch that outlives its timeout is a dead
// connection, and the backoff that follows falls at a random time.
func NewClientset(objects ...runtime.Object) *fake.Clientset {
	client := fake.NewClientset(objects...)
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
		return true, newCopier(source), nil
	})
	return client
}

// A copier is a watch that delivers copies of another watch's events.
type copier struct {
	events chan watch.Event
	stop   func()
}

func newCopier(source watch.Interface) *copier {
	stopped := make(chan struct{})
	c := &copier{events: make(chan watch.Event)}
	c.stop = sync.OnceFunc(func() {
		source.Stop()
		close(stopped)
	})
	go func() {
		defer close(c.events)
		for event := range source.ResultChan() {
			select {
			case c.events <- *event.DeepCopy():
			case <-stopped:
				return
			}
		}
	}()
	return c
}

func (c *copier) ResultChan() <-chan watch.Event { return c.events }
func (c *copier) Stop()                          { c.stop() }
