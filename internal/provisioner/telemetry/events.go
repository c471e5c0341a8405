package telemetry

import (
	"fmt"
	"log/slog"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// A Reporter reports on the volumes of one node, once in the log and once as an event. It is safe
// for concurrent use.
type Reporter struct {
	recorder record.EventRecorder
	node     *v1.ObjectReference
	log      *slog.Logger
}

// NewReporter returns a reporter.
func NewReporter(recorder record.EventRecorder, nodeName string, log *slog.Logger) *Reporter {
	// Using the name as UID is the kubelet's convention, which kubectl describe relies on.
	return &Reporter{recorder, &v1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: nodeName, UID: types.UID(nodeName)}, log}
}

// Normal reports on the volume at a host path. The event goes to its PV or, if
// that is nil, to the Node.
func (r *Reporter) Normal(pv *v1.PersistentVolume, path, reason, message string) {
	r.log.Info("volume changed", "path", path, "reason", reason, "detail", message)
	r.event(pv, path, v1.EventTypeNormal, reason, message)
}

// Warning is like Normal, for problems.
func (r *Reporter) Warning(pv *v1.PersistentVolume, path, reason, message string) {
	r.log.Warn("volume needs attention", "path", path, "reason", reason, "detail", message)
	r.event(pv, path, v1.EventTypeWarning, reason, message)
}

// ClaimWarning emits an event on the claim of a bound PV, where the claim's owner can see it.
func (r *Reporter) ClaimWarning(pv *v1.PersistentVolume, reason, message string) {
	r.recorder.Eventf(localpv.BoundClaim(pv), v1.EventTypeWarning, reason, "PersistentVolume %s: %s", pv.Name, strings.ToValidUTF8(message, "?"))
}

// NodeWarning reports a problem that is not specific to one volume.
func (r *Reporter) NodeWarning(reason, message string) {
	r.log.Warn("provisioner needs attention", "reason", reason, "detail", message)
	r.recorder.Event(r.node, v1.EventTypeWarning, reason, message)
}

func (r *Reporter) event(pv *v1.PersistentVolume, path, kind, reason, message string) {
	var object runtime.Object = pv
	if pv == nil {
		prefix := fmt.Sprintf("%q: ", path) // an entry's error may already start with it
		object = r.node
		message = prefix + strings.TrimPrefix(message, prefix)
	}
	// File names and a cleaner's output may be any bytes.
	r.recorder.Event(object, kind, reason, strings.ToValidUTF8(message, "?"))
}
