package manager

import (
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/informers"
	metadatafake "k8s.io/client-go/metadata/fake"
	clienttesting "k8s.io/client-go/testing"
)

func TestInformerOfRemovedResourceStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		widgets := schema.GroupVersionResource{Group: "example.com", Version: "v1", Resource: "widgets"}
		client := metadatafake.NewSimpleMetadataClient(metadatafake.NewTestScheme())
		client.PrependReactor("list", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, nil, apierrors.NewNotFound(widgets.GroupResource(), "")
		})
		factory := newAnyInformers(informers.NewSharedInformerFactory(nil, 0), client)
		start := func() informers.GenericInformer {
			informer, err := factory.ForResource(widgets)
			if err != nil {
				t.Fatal(err)
			}
			factory.Start(t.Context().Done())
			return informer
		}

		first := start()
		time.Sleep(goneAfter - time.Second)
		if first.Informer().IsStopped() {
			t.Error("the informer stopped before its users could drop it")
		}
		time.Sleep(time.Hour)
		if !first.Informer().IsStopped() {
			t.Error("the informer of a removed resource still runs")
		}
		if second := start(); second == first {
			t.Error("a resource that returned got the stopped informer")
		}
	})
}
