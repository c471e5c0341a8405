package succession

import (
	"encoding/json"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// sandboxAnnotation contains a pod's [Writer] as JSON. After a forced deletion and a restart of the agent,
// it is all that is left of the pod's spec.
const sandboxAnnotation = "holdfast.dev/sandbox.writer"

// A Writer is a pod with the data that it can write.
type Writer struct {
	Workload workload.Key       `json:"workload"`
	Static   bool               `json:"static,omitempty"`
	Data     []poddata.Location `json:"data,omitempty"`

	UID  types.UID `json:"-"`
	Name string    `json:"-"`
	// Pod is nil if only the runtime knows the pod, which is then Terminating.
	Pod         *v1.Pod `json:"-"`
	Terminating bool    `json:"-"`
	// Started is set if the pod has passed the gate, even if none of its containers runs at the moment.
	Started bool `json:"-"`
}

// Programs returns the programs of the pod, or none if only the runtime knows it.
func (w Writer) Programs() []poddata.Program {
	if w.Pod == nil {
		return nil
	}
	return poddata.Programs(w.Pod.Namespace, &w.Pod.Spec)
}

// WriterOf describes a pod, without its state.
func WriterOf(pod *v1.Pod) Writer {
	return Writer{
		Workload: workload.Of(pod), Static: staticpod.IsStatic(pod), Data: poddata.Written(pod.Namespace, &pod.Spec),
		UID: pod.UID, Name: pod.Name, Pod: pod,
	}
}

// Annotate adds the record of a pod to the annotations of its sandbox, which may be nil, and returns them.
func Annotate(annotations map[string]string, pod *v1.Pod) map[string]string {
	if annotations == nil {
		annotations = map[string]string{}
	}
	record, _ := json.Marshal(WriterOf(pod)) // it has no field that can fail
	annotations[sandboxAnnotation] = string(record)
	return annotations
}

// orphanOf describes a pod that only the runtime knows. It has no data if no sandbox has a record.
func orphanOf(pod *observed.Pod, status *observed.Status) Writer {
	w := Writer{UID: pod.UID, Name: pod.Name, Terminating: true, Started: true}
	for _, sandbox := range status.Sandboxes {
		if json.Unmarshal([]byte(sandbox.GetAnnotations()[sandboxAnnotation]), &w) == nil && w.Workload.Name != "" {
			return w
		}
	}
	return w
}

// hasLiveContainer reports whether a container runs or may be starting. A sandbox alone writes nothing.
func hasLiveContainer(status *observed.Status) bool {
	return slices.ContainsFunc(status.Containers, func(c observed.ContainerStatus) bool { return c.State != observed.Exited })
}
