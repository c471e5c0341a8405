package rules

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

// failedStart is the run time below which an exit counts as a failed start. Many programs exit until their
// database is up, as after each reboot, so failed starts are a problem only while they go on.
const failedStart = 10 * time.Second

// crashProblems warns of the last crash of each workload that has recently recovered from one. causes are
// the problems found so far. A pod that was replaced since, and a task that may be retried, need no warning.
func (e *evaluation) crashProblems(causes []health.Problem) []health.Problem {
	explained := affected(slices.DeleteFunc(slices.Clone(causes), func(p health.Problem) bool {
		return p.Code != health.CrashLoop && p.Code != health.OutOfMemory && p.Code != health.ContainerCannotStart
	}))
	var problems []health.Problem
	for _, exit := range slices.Backward(e.Exits) {
		pod := e.pods[health.Pod(exit.Namespace, exit.Pod)]
		if pod == nil || string(pod.UID) != exit.PodUID || !serves(pod) || !isCrash(exit) {
			continue
		}
		workload := e.owners.OfPod(pod)
		if e.Now.Sub(exit.Ended).Abs() > recent || explained.Has(workload) {
			continue
		}
		explained.Insert(workload)
		p := health.Problem{
			Code: health.ContainerCrashed, Severity: health.Warning, Object: workload, Pod: pod.Name, Since: exit.First,
			Message: exit.Summary(), Hint: previousLog(pod, exit.Container) + "; this warning ends after ten minutes",
		}
		for _, s := range workloads.ContainerStatuses(pod) {
			if last := s.LastTerminationState.Terminated; last != nil && strings.HasSuffix(last.ContainerID, "://"+exit.ContainerID) {
				p.Log = health.Log{Container: s.Name, Previous: true}
			}
		}
		problems = append(problems, p)
	}
	return problems
}

// hiddenOOMKills warns of a pod that has recently succeeded in spite of an OOM kill. The exit code of a pipeline such
// as "pg_dump | gzip" is that of its last command, so the pod's output may be truncated.
func (e *evaluation) hiddenOOMKills(pod *v1.Pod) []health.Problem {
	for _, s := range workloads.ContainerStatuses(pod) {
		exit := s.State.Terminated
		if exit != nil && e.evidence.Ending(pod, s.Name, exit).By == journal.Kernel && e.Now.Sub(exit.FinishedAt.Time) <= recent {
			return []health.Problem{{
				Code: health.OutOfMemory, Severity: health.Warning, Since: exit.FinishedAt.Time, Hint: memoryRemedy(pod), Log: diagnosis.LogOf(s),
				Message: "container " + s.Name + " ran out of memory and still exited with code 0, so its work may be incomplete",
			}}
		}
	}
	return nil
}

// serves reports whether a pod is meant to go on running.
func serves(pod *v1.Pod) bool {
	return pod.Spec.RestartPolicy == v1.RestartPolicyAlways && pod.DeletionTimestamp == nil && !workloads.HasEnded(pod)
}

// isCrash reports whether an exit has interrupted a container's work. Some workers exit with 0 to be restarted.
func isCrash(exit journal.Exit) bool {
	if exit.EndedBy == journal.Itself {
		return exit.ExitCode != 0 && exit.Ended.Sub(exit.Started) >= failedStart
	}
	return exit.Failed() && exit.EndedBy != journal.Runtime && exit.EndedBy != journal.Eviction
}

func previousLog(pod *v1.Pod, container string) shellword.Remedy {
	return shellword.Remedyf("see %q", shellword.Command("holdfast logs", "pod/"+pod.Name).Flag("-n", pod.Namespace).Flag("-c", container).Flag("--previous"))
}
