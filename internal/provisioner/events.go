package provisioner

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/record"
)

// A recorder is an event recorder that can be passed to components before its broadcaster is
// started.
type recorder struct{ record.EventRecorder }

// start must be called before the first event.
func (r *recorder) start(client kubernetes.Interface, node string) (stop func()) {
	b := record.NewBroadcaster(record.WithCorrelatorOptions(record.CorrelatorOptions{
		// Rate-limit per reason, so that progress events cannot crowd out a failure.
		SpamKeyFunc: func(e *v1.Event) string { return string(e.InvolvedObject.UID) + "/" + e.Reason },
	}))
	b.StartRecordingToSink(&typedv1.EventSinkImpl{Interface: client.CoreV1().Events("")})
	r.EventRecorder = b.NewRecorder(scheme.Scheme, v1.EventSource{Component: "local-volume-provisioner", Host: node})
	return b.Shutdown
}
