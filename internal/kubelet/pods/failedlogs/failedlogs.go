// Package failedlogs retains the end of the logs of failed pods, which the kubelet otherwise removes
// with their pod.
//
// [Select] decides, when a pod terminates, which runs of its containers have failed. A [Store] copies
// their logs to one directory of limited size, and [List] reads that directory, also from another
// process. Nothing is read or written unless a pod fails.
//
// The package starts no goroutines.
package failedlogs

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

const (
	// startAllowance is how long a container may be unready without counting as failed.
	startAllowance = 10 * time.Second
	// crashRelevance is how long a crash counts after the container has started again.
	crashRelevance = 10 * time.Minute
)

// A Run is one failed run of a container. Its JSON form is the first line of a retained log.
type Run struct {
	Namespace string `json:"namespace"`
	Pod       string `json:"pod"`
	PodUID    string `json:"podUID"`
	// Owners are the pod's controller and, last, its workload, such as a Deployment. The only owner of a
	// static pod is the pod itself, under the name that it has in its manifest.
	Owners      []Owner   `json:"owners,omitempty"`
	Container   string    `json:"container"`
	ContainerID string    `json:"containerID"` // without the runtime's scheme
	Cause       string    `json:"cause"`       // such as "exited with code 1"
	Ended       time.Time `json:"ended"`

	// Path is the file that contains the run's log.
	Path string `json:"-"`
}

// An Owner is an object by whose name a user may refer to a pod.
type Owner struct {
	Kind string `json:"kind"`
	Name string `json:"name"`
}

// A Termination is what is known about a pod that the kubelet has stopped.
type Termination struct {
	Pod *v1.Pod
	// Observed and Reported are the pod's state in the runtime and in the API before the pod was stopped. They
	// therefore do not show the exits that the stop caused.
	Observed *observed.Status
	Reported v1.PodStatus
	// Reason is the reason in the pod's status after the pod was stopped.
	Reason string
	Time   time.Time
}

// Select returns the runs that explain why a pod has failed, or none if it has not.
func Select(t Termination) []Run {
	var runs []Run
	add := func(c *observed.ContainerStatus, cause string) {
		if cause == "" || c.LogPath == "" {
			return
		}
		ended := t.Time
		if c.State == observed.Exited {
			ended = c.FinishedAt
		}
		runs = append(runs, Run{
			Namespace: t.Pod.Namespace, Pod: t.Pod.Name, PodUID: string(t.Pod.UID), Owners: ownersOf(t.Pod),
			Container: c.Name, ContainerID: c.ID, Cause: cause, Ended: ended, Path: c.LogPath,
		})
	}

	for _, c := range slices.Concat(t.Pod.Spec.InitContainers, t.Pod.Spec.Containers) {
		last, previous := lastRuns(t.Observed, c.Name)
		switch {
		case last == nil:
		case last.State == observed.Exited:
			add(last, t.exitCause(last))
		default:
			if previous != nil && t.Time.Sub(previous.FinishedAt) < crashRelevance {
				add(previous, t.exitCause(previous))
			}
			add(last, t.stopCause(last))
		}
	}
	return runs
}

// lastRuns returns a container's last run, and the one before it. Either may be nil.
func lastRuns(status *observed.Status, name string) (last, previous *observed.ContainerStatus) {
	for i := range status.Containers { // newest first
		c := &status.Containers[i]
		if c.Name != name || c.State == observed.Created {
			continue
		}
		if last != nil {
			return last, c
		}
		last = c
	}
	return last, nil
}

// exitCause returns why a run that ended by itself counts as failed, or "".
func (t Termination) exitCause(c *observed.ContainerStatus) string {
	shouldRunForever := t.Pod.Spec.RestartPolicy == v1.RestartPolicyAlways
	// A reboot, or a restart of the pod, ends the containers together with their sandbox.
	interrupted := shouldRunForever && c.SandboxID != t.Observed.ReadySandbox().GetId()
	switch {
	case interrupted:
		return ""
	case c.ExitCode != 0 && c.Reason == reason.OOMKilled:
		return "ran out of memory"
	case c.ExitCode != 0, shouldRunForever && t.isRegular(c.Name): // a server must not exit, even with code 0
		return fmt.Sprintf("exited with code %d", c.ExitCode)
	default:
		return ""
	}
}

// stopCause returns why a run that the kubelet has stopped counts as failed, or "".
func (t Termination) stopCause(c *observed.ContainerStatus) string {
	controller := metav1.GetControllerOfNoCopy(t.Pod)
	ofJob := controller != nil && controller.Kind == "Job"
	switch {
	case t.Reason == reason.Terminated: // the host is shutting down
		return ""
	case t.Reason == reason.Evicted:
		return "was evicted"
	case t.Reason == reason.DeadlineExceeded:
		return "exceeded its deadline"
	case ofJob && t.isRegular(c.Name): // a Job deletes its pods at its deadline
		return "was stopped before it finished"
	case t.wasUnready(c.Name) && t.Time.Sub(c.StartedAt) >= startAllowance:
		return "was not ready"
	default:
		return ""
	}
}

// isRegular reports whether the named container is in spec.containers, unlike an init container.
func (t Termination) isRegular(name string) bool {
	return slices.ContainsFunc(t.Pod.Spec.Containers, func(c v1.Container) bool { return c.Name == name })
}

func (t Termination) wasUnready(name string) bool {
	statuses := slices.Concat(t.Reported.InitContainerStatuses, t.Reported.ContainerStatuses)
	return slices.ContainsFunc(statuses, func(s v1.ContainerStatus) bool { return s.Name == name && !s.Ready })
}

// scheduledJob matches the name that a CronJob gives to a Job: the CronJob's name, followed by the minutes
// since 1970.
var scheduledJob = regexp.MustCompile(`^(.+)-\d{8}$`)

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
	switch controller.Kind {
	case "ReplicaSet":
		if name, ok := strings.CutSuffix(controller.Name, "-"+pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey]); ok {
			owners = append(owners, Owner{"Deployment", name})
		}
	case "Job":
		if match := scheduledJob.FindStringSubmatch(controller.Name); match != nil {
			owners = append(owners, Owner{"CronJob", match[1]})
		}
	}
	return owners
}
