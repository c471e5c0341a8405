// Package fakewatch makes the watches of client-go's fake clients end as an API server's do.
package fakewatch

import (
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
)

// NewClientset returns a fake whose watches end after their TimeoutSeconds. A test that lets hours
// of fake time pass needs one: to its client, a watch that outlives its timeout is a dead connection,
// and the backoff that follows falls at a random time.
func NewClientset(objects ...runtime.Object) *fake.Clientset {
	client := fake.NewClientset(objects...)
	client.PrependWatchReactor("*", func(action clienttesting.Action) (bool, watch.Interface, error) {
		request, ok := action.(clienttesting.WatchActionImpl)
		if !ok || request.ListOptions.TimeoutSeconds == nil {
			return false, nil, nil
		}
		w, err := client.Tracker().Watch(request.GetResource(), request.GetNamespace(), request.ListOptions)
		if err == nil {
			time.AfterFunc(time.Duration(*request.ListOptions.TimeoutSeconds)*time.Second, w.Stop)
		}
		return true, w, err
	})
	return client
}
