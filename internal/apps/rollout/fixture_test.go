package rollout

import (
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
	"github.com/holdfast-dev/holdfast/test/harness/apptest"
)

var (
	epoch         = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	webObject     = health.Object{Kind: kindDeployment, Namespace: "default", Name: "web"}
	siblingObject = health.Object{Kind: kindStatefulSet, Namespace: "default", Name: "sibling"}
)

var parse, web, settings = apptest.Parse, apptest.Web, apptest.Settings

const mount, claim, usesGreeting = apptest.Mount, apptest.Claim, apptest.UsesGreeting

// podIn returns a pod of one container in a named state. A container that has run did so at the time now.
func podIn(state, name string, now time.Time) *v1.Pod {
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{
		Namespace: "default", Name: name, UID: types.UID(name), CreationTimestamp: metav1.NewTime(epoch), Labels: map[string]string{"app": "web"},
	}}
	pod.Status.StartTime = new(metav1.NewTime(epoch))
	ready := v1.PodCondition{Type: v1.PodReady, Status: v1.ConditionFalse, LastTransitionTime: metav1.NewTime(epoch)}
	status := v1.ContainerStatus{Name: "c", ContainerID: name + "-run"}
	exit := &v1.ContainerStateTerminated{ExitCode: 1, StartedAt: metav1.NewTime(now), FinishedAt: metav1.NewTime(now)}
	earlier := metav1.NewTime(epoch.Add(-time.Minute))
	earlierExit := &v1.ContainerStateTerminated{ExitCode: 143, StartedAt: earlier, FinishedAt: earlier}
	switch state {
	case "ready":
		ready.Status = v1.ConditionTrue
		status.Ready = true
		status.State.Running = &v1.ContainerStateRunning{}
	case "slow":
		status.State.Running = &v1.ContainerStateRunning{}
	case "recovering":
		ready.LastTransitionTime = metav1.NewTime(epoch.Add(time.Hour))
		status.State.Running = &v1.ContainerStateRunning{}
	case "lost":
		exit.Reason = "Unknown"
		status.State.Terminated = exit
	case "stopped":
		status.State.Terminated = earlierExit
	case "ready after an earlier exit":
		pod = podIn("ready after a crash", name, now)
		pod.Status.ContainerStatuses[0].LastTerminationState.Terminated = earlierExit
		return pod
	case "ready after a reboot":
		exit.Reason = "Unknown"
		fallthrough
	case "ready after a crash":
		ready.Status = v1.ConditionTrue
		status.Ready = true
		status.RestartCount = 1
		status.State.Running = &v1.ContainerStateRunning{}
		status.LastTerminationState.Terminated = exit
	case "creating":
		status.State.Waiting = &v1.ContainerStateWaiting{Reason: "ContainerCreating"}
	case "no-image":
		status.State.Waiting = &v1.ContainerStateWaiting{Reason: "ImagePullBackOff"}
	case "no-data":
		status.State.Waiting = &v1.ContainerStateWaiting{Reason: "DataInUse", Message: "it waits"}
	case "no-command":
		exit.Reason = "StartError"
		fallthrough
	case "crashing":
		status.RestartCount = crashRuns
		status.State.Waiting = &v1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}
		status.LastTerminationState.Terminated = exit
	case "failing its probe":
		pod = podIn("crashing", name, now)
		exit := pod.Status.ContainerStatuses[0].LastTerminationState.Terminated
		exit.ExitCode, exit.ContainerID = 0, "containerd://"+probeKill.ContainerID
		return pod
	case "other-node":
		pod.Spec.NodeName = "typo"
		return pod
	case "other-scheduler":
		pod.Spec.SchedulerName = "typo"
		return pod
	case "unscheduled":
		pod.Spec.SchedulerName = v1.DefaultSchedulerName
		return pod
	case "too-large", "no-port", "no-volume":
		message := map[string]string{"too-large": "Insufficient memory", "no-port": "no free ports", "no-volume": "pod has unbound immediate PersistentVolumeClaims"}[state]
		pod.Status.Conditions = []v1.PodCondition{{Type: v1.PodScheduled, Status: v1.ConditionFalse, Reason: v1.PodReasonUnschedulable, Message: message}}
		return pod
	default:
		panic("unknown state " + state)
	}
	pod.Status.Conditions = []v1.PodCondition{ready}
	pod.Status.ContainerStatuses = []v1.ContainerStatus{status}
	return pod
}

// snapshotOf returns the state of a node whose Deployment web has one pod of its present template.
func snapshotOf(generation int64, pod *v1.Pod, now time.Time) *Snapshot {
	w := &workload{generation: generation, desired: 1, deadline: DefaultDeadline, current: []*v1.Pod{pod}}
	return &Snapshot{
		now: now, pods: []*v1.Pod{pod}, workloads: map[health.Object]*workload{webObject: w},
		evidence: diagnosis.Evidence{HasJournal: true, Exits: []journal.Exit{probeKill}},
	}
}

// probeKill is the journal's record of a pod that is "failing its probe".
var probeKill = journal.Exit{ContainerID: "probed", EndedBy: journal.LivenessProbe, Cause: "was killed because its liveness probe failed"}
