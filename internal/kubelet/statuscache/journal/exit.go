// Package journal finds the cause of each failed exit of a container. On a standalone node it also records when
// the exit happened, and the end of its log. The records outlive the pod, the kubelet's process and a reboot.
//
// A pod's worker passes each status from the cache to the [Recorder] before it acts, and announces each
// stop. So the cause of an exit is known while its log still exists. The runtime retains the exits that
// happen while no kubelet runs, and they are recorded at the pod's first sync.
//
// A [Store] writes one directory of limited size, which [List] reads from another process. Nothing is
// written while no container fails. The package starts no goroutines.
package journal

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// An Ender is what has ended a container. The values are a public interface.
type Ender string

// The enders.
const (
	Itself        Ender = "itself"
	Signal        Ender = "signal" // a SIGKILL that the kubelet did not send
	Kernel        Ender = "kernel" // the OOM killer
	LivenessProbe Ender = "livenessProbe"
	StartupProbe  Ender = "startupProbe"
	PostStartHook Ender = "postStartHook"
	Eviction      Ender = "eviction"
	Deadline      Ender = "deadline" // the pod's activeDeadlineSeconds
	Sandbox       Ender = "sandbox"  // the death of the pod's sandbox or shim
	Runtime       Ender = "runtime"  // the process could not be started
	// Request is a stop that the owner or a controller has requested, which is no failure. It is recorded
	// only for its log, if the container was unready or its task unfinished.
	Request Ender = "request"
	// StopTimeout is the SIGKILL at the end of a requested stop's grace period. It is reported, but a Store gets
	// it as a Request, because many programs ignore SIGTERM and lose nothing.
	StopTimeout Ender = "stopTimeout"
)

// Failures returns the enders of the exits that [Recorder.Observe] returns.
func Failures() []Ender {
	return []Ender{Itself, Signal, Kernel, LivenessProbe, StartupProbe, PostStartHook, Eviction, Deadline, Sandbox, Runtime, StopTimeout}
}

// An Exit is the end of one run of a container. Its JSON form is the first line of its file.
type Exit struct {
	Namespace string `json:"namespace"`
	Pod       string `json:"pod"`
	PodUID    string `json:"podUID"`
	// Owners are the pod's controller and, last, its workload, such as a Deployment. The only owner of a
	// static pod is the pod itself, under the name that it has in its manifest.
	Owners      []Owner `json:"owners,omitempty"`
	Container   string  `json:"container"`
	ContainerID string  `json:"containerID"` // without the runtime's scheme
	Image       string  `json:"image,omitempty"`
	ImageID     string  `json:"imageID,omitempty"`

	Started  time.Time `json:"started,omitzero"`
	Ended    time.Time `json:"ended"`
	EndedBy  Ender     `json:"endedBy,omitempty"` // empty in the files of release 0.4.0
	ExitCode int32     `json:"exitCode"`
	Signal   string    `json:"signal,omitempty"` // what ExitCode stands for, such as SIGSEGV
	Cause    string    `json:"cause"`            // such as "exited with code 1"
	Detail   string    `json:"detail,omitempty"` // the message of an eviction

	// A series is a crash loop: exits of a workload's container in quick succession, with one cause and
	// one image. This exit is number Count of the series that began at First.
	First time.Time `json:"first"`
	Count int       `json:"count"`

	// Path is the file that contains the run's log.
	Path string `json:"-"`
	size int64  // of that file, in bytes
}

// An Owner is an object by whose name a user may refer to a pod.
type Owner struct {
	Kind string `json:"kind"`
	Name string `json:"name"`
}

func newExit(pod *v1.Pod, c *observed.ContainerStatus, end ending) Exit {
	e := Exit{
		Namespace: pod.Namespace, Pod: pod.Name, PodUID: string(pod.UID), Owners: ownersOf(pod),
		Container: c.Name, ContainerID: c.ID, Image: c.Image, ImageID: c.ImageID, Path: c.LogPath,
		Started: c.StartedAt, Ended: cmp.Or(c.FinishedAt, c.CreatedAt),
		EndedBy: end.by, ExitCode: c.ExitCode, Signal: signalOf(c.ExitCode), Cause: end.describe(c.ExitCode),
	}
	if end.by == Eviction {
		e.Detail = fmt.Sprintf("%.300s", strings.TrimSpace(end.note)) // The line of JSON must fit maxHeader.
	}
	return e
}

// Failed reports whether the exit is known to be a failure.
func (e Exit) Failed() bool { return e.EndedBy != "" && e.EndedBy != Request }

// Workload returns the object under which the pod's problems are listed.
func (e Exit) Workload() health.Object {
	if len(e.Owners) == 0 || e.Owners[0].Kind == "Pod" {
		return health.Pod(e.Namespace, e.Pod)
	}
	owner := e.Owners[len(e.Owners)-1]
	return health.Object{Kind: owner.Kind, Namespace: e.Namespace, Name: owner.Name}
}

// Summary describes the exit's series in one line, which quotes no output of the container.
func (e Exit) Summary() string {
	text := "container " + e.Container + " " + e.Cause
	if e.Count > 1 {
		text += fmt.Sprintf(", %d times", e.Count)
	}
	if e.Detail != "" {
		text += ": " + e.Detail
	}
	return text
}

// Message describes the exit for an event. It quotes no output of the container, and is the same for each exit of a
// crash loop, so that the loop has one event.
func (e Exit) Message() string {
	text := "Container " + e.Container + " " + e.Cause
	if !e.EndedBy.NamesExitCode() {
		text += "; exit " + describeCode(e.ExitCode)
	}
	return text
}

// ownersOf derives a pod's owners from its metadata, because the controllers may be deleted already.
func ownersOf(pod *v1.Pod) []Owner {
	if staticpod.IsStatic(pod) {
		return []Owner{{"Pod", strings.TrimSuffix(pod.Name, staticpod.Name("", pod.Spec.NodeName))}}
	}
	controller := metav1.GetControllerOfNoCopy(pod)
	if controller == nil {
		return nil
	}
	owners := []Owner{{controller.Kind, controller.Name}}
	if w := workload.Of(pod); w.Kind != controller.Kind {
		owners = append(owners, Owner{w.Kind, w.Name})
	}
	return owners
}
