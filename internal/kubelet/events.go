package kubelet

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// An eventRecorder sends events to the API. It wraps client-go's broadcaster as a component that
// can be stopped.
type eventRecorder struct {
	record.EventRecorder
	broadcaster record.EventBroadcaster
	client      *kubeapi.Client
}

func newEventRecorder(client *kubeapi.Client, node string) *eventRecorder {
	b := record.NewBroadcaster(record.WithCorrelatorOptions(record.CorrelatorOptions{SpamKeyFunc: rateLimitKey}))
	return &eventRecorder{
		EventRecorder: b.NewRecorder(kubeapi.Scheme(), v1.EventSource{Component: "kubelet", Host: node}),
		broadcaster:   b,
		client:        client,
	}
}

// rateLimitKey names the rate limit that an event counts against. As upstream, each object has one for each type
// of event, so a crash loop's exits share the limit of its BackOff events. Only the first exit with a cause is apart,
// because the events of failing probes may have used that limit up.
func rateLimitKey(e *v1.Event) string {
	object := e.InvolvedObject
	isNewCause := e.Reason == reason.ContainerFailed && e.Count == 1
	return fmt.Sprintf("%s/%s/%s/%s/%s/%t", object.Kind, object.Namespace, object.Name, object.UID, e.Type, isNewCause)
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
