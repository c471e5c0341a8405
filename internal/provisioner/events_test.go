package provisioner

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
)

// Filters select events by their source, so it must not change.
func TestEventSource(t *testing.T) {
	client := fakewatch.NewClientset()
	sources := make(chan v1.EventSource, 1)
	client.PrependReactor("create", "events", func(action clienttesting.Action) (bool, runtime.Object, error) {
		event := action.(clienttesting.CreateAction).GetObject().(*v1.Event)
		sources <- event.Source
		return true, event, nil
	})
	var r recorder
	defer r.start(client, "n1")()

	r.Event(&v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}}, v1.EventTypeNormal, "Reason", "message")
	if got, want := <-sources, (v1.EventSource{Component: "local-volume-provisioner", Host: "n1"}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
