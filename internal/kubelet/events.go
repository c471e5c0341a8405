package kubelet

import (
	"context"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeapi"
)

// A recorder sends events to the API: client-go's broadcaster as a part that
// ends.
type recorder struct {
	record.EventRecorder
	broadcaster record.EventBroadcaster
	client      *kubeapi.Client
}

func newRecorder(client *kubeapi.Client, node string) *recorder {
	b := record.NewBroadcaster()
	return &recorder{
		EventRecorder: b.NewRecorder(kubeapi.Scheme(), v1.EventSource{Component: "kubelet", Host: node}),
		broadcaster:   b,
		client:        client,
	}
}

// run sends until ctx is done. Events that were made before it are kept.
func (r *recorder) run(ctx context.Context) error {
	sending := r.broadcaster.StartRecordingToSink(eventSink(r.client.Events))
	<-ctx.Done()
	sending.Stop()
	r.broadcaster.Shutdown()
	return nil
}

// An eventSink is a record.EventSink, whose methods are given no context.
type eventSink func(namespace string) kubeapi.Events

func (in eventSink) Create(e *v1.Event) (*v1.Event, error) {
	return in(e.Namespace).Create(context.Background(), e, metav1.CreateOptions{})
}

func (in eventSink) Update(e *v1.Event) (*v1.Event, error) {
	return in(e.Namespace).Update(context.Background(), e, metav1.UpdateOptions{})
}

func (in eventSink) Patch(e *v1.Event, patch []byte) (*v1.Event, error) {
	return in(e.Namespace).Patch(context.Background(), e.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{})
}
