package dashboard

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/standalone/control/statusapi"
)

const (
	// startGrace is how long a pod may be unready for no stated reason, or outlast its termination
	// grace period, before that is a problem.
	startGrace = 2 * time.Minute
	// recent is how long an OOM kill or a crash loop remains a problem after the container has
	// recovered.
	recent = 10 * time.Minute
	// loopRestarts is the number of restarts from which a short run counts as part of a crash loop.
	loopRestarts = 3
	// fullSoon is the time until full from which a volume is a problem.
	fullSoon = 24 * time.Hour
)

// startError is containerd's reason for a container whose process it could not start.
const startError = "StartError"

// A problem is something to act on.
type problem struct {
	Level           level
	Object, URL     string
	Message, Remedy string
	Since           time.Time

	// The manifest line at fault, if any.
	Line     int
	Text     string
	Withheld bool
}

func nodeRemedy(condition v1.NodeConditionType) string {
	return map[v1.NodeConditionType]string{
		v1.NodeReady:              "check the kubelet and the container runtime on that host",
		v1.NodeMemoryPressure:     "set memory limits, or move pods elsewhere; pods are being evicted",
		v1.NodeDiskPressure:       "free disk space; pods are being evicted and unused images deleted",
		v1.NodePIDPressure:        "find the pod with many processes, and set podPidsLimit",
		v1.NodeNetworkUnavailable: "check the network plugin on that node",
	}[condition]
}

func nodeProblems(rows []nodeRow) []problem {
	var problems []problem
	for _, row := range rows {
		object, link := "Node "+row.Name, ".?node="+url.QueryEscape(row.Name)
		for _, c := range row.Node.Status.Conditions {
			if abnormal(c) {
				problems = append(problems, problem{
					Level: bad, Object: object, URL: link, Message: cmp.Or(c.Message, string(c.Type)+" is "+string(c.Status)),
					Remedy: nodeRemedy(c.Type), Since: c.LastTransitionTime.Time,
				})
			}
		}
		if f := row.failure; f != nil {
			problems = append(problems, problem{Level: warning, Object: object, URL: link, Message: "scraping its usage: " + f.Message, Remedy: f.Remedy})
		}
	}
	return problems
}

func podProblems(pods []*v1.Pod, now time.Time) []problem {
	var problems []problem
	for _, pod := range pods {
		if p, found := podProblem(pod, now); found {
			p.Object, p.URL = "Pod "+pod.Namespace+"/"+pod.Name, podURL(pod.Namespace, pod.Name)
			problems = append(problems, p)
		}
	}
	return problems
}

// podProblem returns the most specific problem of a pod, without its Object and URL.
func podProblem(pod *v1.Pod, now time.Time) (_ problem, found bool) {
	owner := metav1.GetControllerOfNoCopy(pod)
	switch replaced := owner != nil && owner.Kind != "Node"; {
	case pod.DeletionTimestamp != nil: // the end of its grace period
		p := problem{Level: warning, Message: "its termination is overdue", Remedy: "check its finalizers, its events and its node", Since: pod.DeletionTimestamp.Time}
		return p, now.Sub(p.Since) > startGrace
	case pod.Status.Phase == v1.PodSucceeded, pod.Status.Phase == v1.PodFailed && replaced:
		return problem{}, false
	case pod.Status.Phase == v1.PodFailed && pod.Status.Message != "":
		return problem{Level: bad, Message: pod.Status.Reason + ": " + pod.Status.Message, Remedy: "remove the cause, then create the pod again"}, true
	}
	for _, statuses := range [][]v1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
		for i := range statuses {
			if p, found := containerProblem(&statuses[i], now); found {
				return p, true
			}
		}
	}
	if isReady(pod) {
		return problem{}, false
	}
	p := problem{Level: warning, Message: "not ready", Remedy: "see the pod's events", Since: pod.CreationTimestamp.Time}
	for _, c := range pod.Status.Conditions {
		switch {
		case c.Type == v1.PodScheduled && c.Status == v1.ConditionFalse:
			p.Message, p.Since = c.Reason+": "+c.Message, c.LastTransitionTime.Time
			p.Remedy = "check its requests, node selector, tolerations and claims"
			return p, c.Reason != v1.PodReasonSchedulingGated
		case c.Type == v1.PodReady:
			p.Message, p.Since = cmp.Or(c.Message, p.Message), c.LastTransitionTime.Time
		}
	}
	return p, now.Sub(p.Since) > startGrace
}

func containerProblem(s *v1.ContainerStatus, now time.Time) (_ problem, found bool) {
	exit := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated)
	waiting := s.State.Waiting
	p := problem{Level: bad}
	switch {
	case waiting != nil && waiting.Reason != reason.CrashLoopBackOff && waitRemedy(waiting.Reason) != "":
		p.Message, p.Remedy = waiting.Reason+": "+waiting.Message, waitRemedy(waiting.Reason)
	case exit == nil, s.State.Running != nil && now.Sub(exit.FinishedAt.Time) > recent:
		return p, false
	case exit.Reason == reason.OOMKilled:
		p.Message, p.Remedy = "killed for lack of memory", "raise resources.limits.memory, or find what uses the memory"
	case s.State.Running != nil:
		if s.RestartCount < loopRestarts || exit.FinishedAt.Sub(exit.StartedAt.Time) > recent {
			return p, false
		}
		p.Message = fmt.Sprintf("keeps restarting, last with exit code %d", exit.ExitCode)
		p.Remedy = `see the pod's events for a failed probe, and "kubectl logs --previous"`
	case exit.Reason == startError: // there is no log
		p.Message, p.Remedy = "cannot start: "+exit.Message, "check its command, working directory and mounts against the image"
	case exit.ExitCode != 0:
		p.Message, p.Remedy = fmt.Sprintf("exited with code %d", exit.ExitCode), "see the container's log"
	case waiting != nil && waiting.Reason == reason.CrashLoopBackOff:
		p.Message, p.Remedy = "keeps exiting with code 0", "see the pod's events for a failed probe; a command that finishes belongs in a Job"
	default:
		return p, false
	}
	p.Message = "container " + s.Name + ": " + p.Message
	if s.RestartCount > 0 {
		p.Message += ", " + plural(int(s.RestartCount), "restart")
	}
	if s.State.Running != nil {
		p.Level = warning
	}
	return p, true
}

// waitRemedy returns what to do about a waiting container, or "" if it only takes time.
func waitRemedy(waiting string) string {
	switch waiting {
	case "", reason.ContainerCreating, reason.PodInitializing, reason.RestartingAllContainers:
		return ""
	case reason.ErrImagePull, reason.ImagePullBackOff, reason.InvalidImageName, reason.RegistryUnavailable:
		return "check the image's name and tag, and the registry's credentials"
	case reason.ErrImageNeverPull:
		return "import the image, or change imagePullPolicy"
	case reason.CreateContainerConfigError:
		return "create the ConfigMap or Secret that it refers to, or correct the pod's spec"
	default:
		return "see the pod's events"
	}
}

// jobProblems reports failed Jobs. Of a CronJob's, only the last one that has finished counts.
func jobProblems(jobs []*batchv1.Job) []problem {
	jobs = slices.Clone(jobs)
	sortDescending(jobs, func(j *batchv1.Job) int64 { return j.CreationTimestamp.Unix() })
	var problems []problem
	superseded := map[types.UID]bool{} // by CronJob
	for _, job := range jobs {
		i := slices.IndexFunc(job.Status.Conditions, func(c batchv1.JobCondition) bool {
			return c.Status == v1.ConditionTrue && (c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed)
		})
		if i < 0 {
			continue
		}
		if owner := metav1.GetControllerOfNoCopy(job); owner != nil && owner.Kind == "CronJob" {
			if superseded[owner.UID] {
				continue
			}
			superseded[owner.UID] = true
		}
		if c := job.Status.Conditions[i]; c.Type == batchv1.JobFailed {
			problems = append(problems, problem{
				Level: bad, Object: "Job " + job.Namespace + "/" + job.Name, URL: "pods?" + url.Values{"namespace": {job.Namespace}, "q": {job.Name}}.Encode(),
				Message: joinNonEmpty(": ", c.Reason, c.Message), Remedy: "see its pods' logs, then delete the Job", Since: c.LastTransitionTime.Time,
			})
		}
	}
	return problems
}

func volumeProblems(rows []volumeRow) []problem {
	var problems []problem
	for _, v := range rows {
		p := problem{Level: warning, Object: "Claim " + v.Namespace + "/" + v.Name, URL: "storage", Remedy: "delete data, or enlarge the claim"}
		if v.Kind == "emptyDir" {
			p.Object, p.Remedy = "emptyDir "+v.Name+" of Pod "+v.Namespace+"/"+v.Pod, "delete data, or raise its sizeLimit"
		} else if v.Kind != "" {
			continue // it may be read-only, and so always full
		}
		switch {
		case v.Fill.share() >= fullPercent:
			p.Level, p.Message = bad, fmt.Sprintf("the volume is %d%% full", v.Fill.Percent)
		case v.untilFull < fullSoon && v.crowded:
			p.Message, p.Remedy = "other data will fill the volume's filesystem in "+v.FullIn, "free space on the disk that it shares"
		case v.untilFull < fullSoon:
			p.Message = "the volume will be full in " + v.FullIn + " at " + v.Growth
		default:
			continue
		}
		problems = append(problems, p)
	}
	return problems
}

func persistentVolumeProblems(volumes []*v1.PersistentVolume) []problem {
	var problems []problem
	for _, pv := range volumes {
		message := pv.Annotations[localpv.AnnCondition]
		if message == "" && pv.Status.Phase == v1.VolumeFailed {
			message = cmp.Or(pv.Status.Message, "its reclamation failed")
		}
		if message != "" {
			problems = append(problems, problem{
				Level: bad, Object: "PersistentVolume " + pv.Name, URL: "storage", Message: message, Remedy: `see "kubectl describe pv ` + pv.Name + `"`,
			})
		}
	}
	return problems
}

// withStandaloneProblems adds the node's own problems. A pod is reported once: the node's report
// replaces a warning, such as "not ready", but not an error, which has the better remedy.
func withStandaloneProblems(problems []problem, status *statusapi.Status) []problem {
	var own []problem
	for _, p := range status.Problems {
		if i := slices.IndexFunc(problems, func(q problem) bool { return q.Object == p.Object.String() }); i >= 0 && isAboutPod(p) {
			if problems[i].Level == bad {
				continue
			}
			problems = slices.Delete(problems, i, i+1)
		}
		own = append(own, fromStatus(p, bad))
	}
	for _, w := range status.Warnings {
		own = append(own, fromStatus(statusapi.Problem{Problem: w}, warning))
	}
	return append(own, problems...)
}

// isAboutPod reports whether a problem is that of a pod, rather than of its manifest.
func isAboutPod(p statusapi.Problem) bool { return p.File == "" && p.Object.Kind == "Pod" }

func fromStatus(s statusapi.Problem, l level) problem {
	p := problem{
		Level: l, Object: joinNonEmpty(", ", place(s.Problem), s.Object.String()), Message: joinNonEmpty(": ", s.Field, s.Message),
		Remedy: s.Hint, Since: s.Since, Line: s.Line, Text: s.Text, Withheld: s.Withheld,
	}
	switch {
	case s.Reason != "":
		p.URL = "sources"
		p.Remedy = cmp.Or(p.Remedy, "correct the file; what was applied from it before is left unchanged")
	case isAboutPod(s):
		p.URL, p.Remedy = podURL(s.Object.Namespace, s.Object.Name), cmp.Or(p.Remedy, "see the pod's events")
	case strings.HasPrefix(s.Object.Kind, "PersistentVolume"), s.Object.Kind == "StorageClass":
		p.URL = "storage"
	}
	return p
}

func place(p health.Problem) string {
	if p.Line > 0 {
		return fmt.Sprintf("%s:%d", p.File, p.Line)
	}
	return p.File
}

func joinNonEmpty(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), separator)
}
