package kubelet

import (
	"context"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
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

// run sends until ctx is done. Events that were made before it are kept, and
// one that is under way at the end still arrives.
func (r *recorder) run(ctx context.Context) error {
	sending := r.broadcaster.StartRecordingToSink(eventSink{context.WithoutCancel(ctx), r.client.Events})
	<-ctx.Done()
	sending.Stop()
	r.broadcaster.Shutdown()
	return nil
}

// An eventSink is a record.EventSink, whose methods are given no context.
type eventSink struct {
	ctx context.Context //nolint:containedctx // see above
	in  func(namespace string) kubeapi.Events
}

func (s eventSink) Create(e *v1.Event) (*v1.Event, error) {
	return s.in(e.Namespace).Create(s.ctx, e, metav1.CreateOptions{})
}

func (s eventSink) Update(e *v1.Event) (*v1.Event, error) {
	return s.in(e.Namespace).Update(s.ctx, e, metav1.UpdateOptions{})
}

func (s eventSink) Patch(e *v1.Event, patch []byte) (*v1.Event, error) {
	return s.in(e.Namespace).Patch(s.ctx, e.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{})
}
