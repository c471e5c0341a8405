package kubelet

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/eventtext"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
)

// An eventRecorder sends events to the API. It wraps client-go's broadcaster as a component that
// can be stopped, and shortens messages before the broadcaster caches them.
type eventRecorder struct {
	recorder    record.EventRecorder
	broadcaster record.EventBroadcaster
	client      *kubeapi.Client
}

func newEventRecorder(client *kubeapi.Client, node string) *eventRecorder {
	b := record.NewBroadcaster()
	return &eventRecorder{
		recorder:    b.NewRecorder(kubeapi.Scheme(), v1.EventSource{Component: "kubelet", Host: node}),
		broadcaster: b,
		client:      client,
	}
}

// Event implements record.EventRecorder.
func (r *eventRecorder) Event(object runtime.Object, eventType, reason, message string) {
	r.recorder.Event(object, eventType, reason, eventtext.Shorten(message))
}

// Eventf implements record.EventRecorder.
func (r *eventRecorder) Eventf(object runtime.Object, eventType, reason, format string, args ...any) {
	r.Event(object, eventType, reason, fmt.Sprintf(format, args...))
}

// AnnotatedEventf implements record.EventRecorder.
func (r *eventRecorder) AnnotatedEventf(object runtime.Object, annotations map[string]string, eventType, reason, format string, args ...any) {
	r.recorder.AnnotatedEventf(object, annotations, eventType, reason, "%s", eventtext.Shorten(fmt.Sprintf(format, args...)))
}

// run sends events until ctx is done. A request that is in flight then is not cancelled.
func (r *eventRecorder) run(ctx context.Context) error {
	sending := r.broadcaster.StartRecordingToSink(eventSink{context.WithoutCancel(ctx), r.client.Events})
	<-ctx.Done()
	sending.Stop()
	r.broadcaster.Shutdown()
	return nil
}

// An eventSink is a record.EventSink. It stores a context because the interface's methods take
// none.
type eventSink struct {
	ctx    context.Context //nolint:containedctx // see above
	client func(namespace string) kubeapi.Events
}

func (s eventSink) Create(e *v1.Event) (*v1.Event, error) {
	return s.client(e.Namespace).Create(s.ctx, e, metav1.CreateOptions{})
}

func (s eventSink) Update(e *v1.Event) (*v1.Event, error) {
	return s.client(e.Namespace).Update(s.ctx, e, metav1.UpdateOptions{})
}

func (s eventSink) Patch(e *v1.Event, patch []byte) (*v1.Event, error) {
	return s.client(e.Namespace).Patch(s.ctx, e.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{})
}
