package rules

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

// podProblems returns the problems of all pods, each attributed to its workload. causes are the problems
// that may prevent a pod from starting.
func (e *evaluation) podProblems(causes []health.Problem) []health.Problem {
	reported := map[health.Object][]health.Problem{}
	floods := map[health.Object][]health.Problem{}
	for _, p := range e.Reported {
		switch {
		case !e.isOfPod(p):
		case p.Code == health.LogFlood: // it explains no other problem of the pod
			floods[p.Object] = append(floods[p.Object], p)
		default:
			reported[p.Object] = append(reported[p.Object], p)
		}
	}

	failing := affected(causes)
	usage := e.podUsage()
	// The newest pod stands for its workload, because it shows the effect of the latest edit.
	newestFirst := slices.Clone(e.Pods)
	slices.SortStableFunc(newestFirst, func(a, b *v1.Pod) int { return b.CreationTimestamp.Compare(a.CreationTimestamp.Time) })
	var found []health.Problem
	for _, pod := range newestFirst {
		name := health.Pod(pod.Namespace, pod.Name)
		problems := e.diagnose(pod, reported[name], failing)
		problems = append(problems, e.usageProblems(pod, usage[name], problems)...)
		problems = append(problems, floods[name]...)
		for _, p := range problems {
			p.Object = e.owners.OfPod(pod)
			p.Pod = pod.Name
			found = append(found, p)
		}
	}
	return mergeReplicas(found)
}

// mergeReplicas reports a problem once if several pods of a workload have it. It retains the problem
// of the first pod for which it is an error, or else that of the first pod.
func mergeReplicas(problems []health.Problem) []health.Problem {
	type group struct {
		example health.Problem
		pods    sets.Set[string]
	}
	groups := map[health.Key]*group{}
	for _, p := range problems {
		g := groups[p.Key()]
		if g == nil {
			g = &group{p, sets.New[string]()}
			groups[p.Key()] = g
		}
		if p.IsError() && !g.example.IsError() {
			g.example = p
		}
		g.pods.Insert(p.Pod)
	}

	var merged []health.Problem
	for _, p := range problems {
		g := groups[p.Key()]
		if p.Pod != g.example.Pod {
			continue
		}
		if g.pods.Len() > 1 {
			p.Message += fmt.Sprintf(" (%d pods)", g.pods.Len())
		}
		merged = append(merged, p)
	}
	return merged
}

// diagnose returns a pod's problems, without their Object. It prefers the most specific explanation: a
// container's status to the kubelet's sync error, and any other problem to "not ready". reported are the
// pod's problems from Input.Reported, and failing are the objects that already have a problem.
func (e *evaluation) diagnose(pod *v1.Pod, reported []health.Problem, failing sets.Set[health.Object]) []health.Problem {
	switch {
	case pod.DeletionTimestamp != nil:
		if len(reported) > 0 {
			return reported
		}
		return e.overdueTermination(pod)
	case pod.Status.Phase == v1.PodSucceeded:
		return slices.Concat(reported, e.hiddenOOMKills(pod))
	case pod.Status.Phase == v1.PodFailed:
		return slices.Concat(reported, e.failedPod(pod))
	}

	own := e.containerProblems(pod)
	downloading := e.Downloads.Delay(pod)
	if downloading {
		// A container's status names the failure of an earlier pull until the present one has ended.
		own = slices.DeleteFunc(own, func(p health.Problem) bool { return p.Code == health.ImagePullFailed })
	}
	if downloading || slices.ContainsFunc(own, health.Problem.IsError) {
		reported = slices.DeleteFunc(slices.Clone(reported), func(p health.Problem) bool { return p.Code == health.PodSyncFailed })
	}
	all := slices.Concat(own, reported)
	if slices.ContainsFunc(all, explainsUnreadiness) {
		return all
	}

	nodeIsCause := failing.Has(health.Node(pod.Spec.NodeName)) && e.nodeIsDown(pod.Spec.NodeName)
	claimIsCause := failing.HasAny(workloads.ClaimsOf(pod)...)
	if nodeIsCause || claimIsCause || downloading || isWorking(pod) {
		return all
	}
	return append(all, e.unreadyPod(pod)...)
}

// explainsUnreadiness is false for the warnings about probes, which must not hide that a pod stays unready.
func explainsUnreadiness(p health.Problem) bool {
	return p.IsError() || p.Code != health.ProbeCannotRun && p.Code != health.ReadinessFlapping
}

// isWorking reports whether a pod that runs to completion has a running container other than a sidecar.
// Such a pod is not ready while it initializes, or once one of its containers has finished.
func isWorking(pod *v1.Pod) bool {
	if policy := pod.Spec.RestartPolicy; policy != v1.RestartPolicyNever && policy != v1.RestartPolicyOnFailure {
		return false
	}
	// The pods of a Kubernetes operator often have such a policy too, but they serve, and so must become ready.
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind != "Job" && hasReadinessProbe(pod) {
		return false
	}
	sidecars := sets.New[string]()
	for _, c := range pod.Spec.InitContainers {
		if ptr.Deref(c.RestartPolicy, "") == v1.ContainerRestartPolicyAlways {
			sidecars.Insert(c.Name)
		}
	}
	return slices.ContainsFunc(workloads.ContainerStatuses(pod), func(s *v1.ContainerStatus) bool {
		return s.State.Running != nil && !sidecars.Has(s.Name)
	})
}

func hasReadinessProbe(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Containers, func(c v1.Container) bool { return c.ReadinessProbe != nil })
}

func (e *evaluation) overdueTermination(pod *v1.Pod) []health.Problem {
	due := pod.DeletionTimestamp.Time // the end of the grace period
	if e.Now.Sub(due) <= grace {
		return nil
	}
	message := "a deleted pod has not terminated"
	if len(pod.Finalizers) > 0 {
		message = "a deleted pod waits for the finalizer " + pod.Finalizers[0]
	}
	return []health.Problem{{
		Code: health.PodStuckTerminating, Severity: health.Warning, Message: message, Since: due, Hint: e.describePod(pod),
	}}
}

// failedPod reports a pod that will not run again. If a controller has replaced it, only a recent
// eviction counts. An eviction is an error only for a static pod, which should still be running.
func (e *evaluation) failedPod(pod *v1.Pod) []health.Problem {
	name := health.Pod(pod.Namespace, pod.Name)
	evicted := pod.Status.Reason == reason.Evicted
	replaced := e.owners.OfPod(pod) != name
	p := health.Problem{
		Code: health.PodFailed, Severity: health.Warning, Message: pod.Status.Reason + ": " + pod.Status.Message, Since: failedAt(pod),
		Hint: "remove the cause and create the pod again; " + e.command("delete", name) + " ends this problem",
	}
	isRecentEviction := evicted && e.Now.Sub(p.Since) <= recent
	switch {
	case replaced && !isRecentEviction:
		return nil
	case replaced:
		p.Code = health.PodEvicted
		p.Hint = "if the pod grows without end, correct that or give it a limit; otherwise raise its requests or limits"
		if reason.IsEmptyDirExceeded(pod.Status.Message) {
			p.Hint = "raise the volume's sizeLimit, or make the pod write less to it"
		}
	case evicted:
		p.Code = health.PodEvicted
	case pod.Status.Message != "":
		p.Severity = health.Error
	default:
		p.Message, p.Log = e.failure(pod)
	}

	if staticpod.IsStatic(pod) || staticpod.IsMirror(pod) {
		p.Severity = health.Error
		p.Hint = "remove the cause; editing the pod's manifest starts it again"
	}
	return []health.Problem{p}
}

// failedAt returns the time of a failed pod's last change.
func failedAt(pod *v1.Pod) time.Time {
	last := createdAt(pod)
	for _, c := range pod.Status.Conditions {
		if c.LastTransitionTime.After(last) {
			last = c.LastTransitionTime.Time
		}
	}
	return last
}

// createdAt returns a pod's creation time, or the start time of a static pod, which has no creation time.
func createdAt(pod *v1.Pod) time.Time {
	if pod.CreationTimestamp.IsZero() && pod.Status.StartTime != nil {
		return pod.Status.StartTime.Time
	}
	return pod.CreationTimestamp.Time
}

// failure returns why a pod failed, and the run whose log says more.
func (e *evaluation) failure(pod *v1.Pod) (string, health.Log) {
	for _, s := range workloads.ContainerStatuses(pod) {
		if exit := s.State.Terminated; exit != nil && exit.ExitCode != 0 {
			return e.evidence.Ending(pod, s.Name, exit).Cause, diagnosis.LogOf(s)
		}
	}
	return cmp.Or(pod.Status.Message, "the pod has failed"), health.Log{}
}

// unreadyPod reports a pod that is not ready although none of its containers has failed.
func (e *evaluation) unreadyPod(pod *v1.Pod) []health.Problem {
	p := health.Problem{Code: health.PodNotReady, Since: createdAt(pod), Hint: e.describePod(pod)}
	for _, c := range pod.Status.Conditions {
		switch {
		case c.Type == v1.PodReady && c.Status == v1.ConditionTrue, c.Reason == v1.PodReasonSchedulingGated:
			return nil
		case c.Type == v1.PodScheduled && c.Status == v1.ConditionFalse:
			return []health.Problem{{
				Code: health.PodUnschedulable, Severity: e.severityAfter(p.Since), Message: cmp.Or(c.Message, c.Reason), Since: p.Since,
				Hint: unschedulableHint(c.Message),
			}}
		case c.Type == v1.PodReady:
			p.Since = c.LastTransitionTime.Time
		}
	}

	if pod.Status.Reason != "" && pod.Status.Message != "" { // The node is deferring the pod's start.
		p.Severity = health.Error
		p.Message = pod.Status.Reason + ": " + pod.Status.Message
		return []health.Problem{p}
	}
	if p.Since.IsZero() || e.Now.Sub(p.Since) <= max(grace, startupAllowance(pod)) {
		return nil
	}

	p.Severity = e.severityAfter(p.Since)
	p.Message = e.evidence.Pod(pod, p.Since).Cause
	switch scheduler := pod.Spec.SchedulerName; {
	case pod.Spec.NodeName == "" && scheduler != "" && scheduler != v1.DefaultSchedulerName:
		p.Message = fmt.Sprintf("waiting for the scheduler %q", scheduler)
		p.Hint = "unless you run that scheduler, remove spec.schedulerName"
	case deniedSysctl.MatchString(p.Message):
		p.Hint = "the AppArmor profile of the system container around this node denies it: on the outer host, " +
			"upgrade to lxc-pve 6.0.5-2 or Incus 6.19, and restart the container"
	}
	return []health.Problem{p}
}

// deniedSysctl matches runc's error for any sandbox in an older container of Proxmox or Incus.
var deniedSysctl = regexp.MustCompile(`open sysctl .* reopen fd \d+: permission denied`)

// startupAllowance returns the longest time that a startup probe allows one of a pod's starting containers.
// The result is at most [deadline].
func startupAllowance(pod *v1.Pod) time.Duration {
	starting := sets.New[string]()
	for _, s := range workloads.ContainerStatuses(pod) {
		if s.State.Running != nil && !ptr.Deref(s.Started, false) {
			starting.Insert(s.Name)
		}
	}
	var seconds int64
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if probe := c.StartupProbe; probe != nil && starting.Has(c.Name) {
			probing := int64(probe.FailureThreshold) * int64(probe.PeriodSeconds)
			seconds = max(seconds, int64(probe.InitialDelaySeconds)+probing)
		}
	}
	return time.Duration(min(seconds, int64(deadline.Seconds()))) * time.Second
}

func (e *evaluation) describePod(pod *v1.Pod) shellword.Remedy {
	return "see " + e.command("describe", health.Pod(pod.Namespace, pod.Name))
}

// unschedulableHint returns the remedy for the scheduler's message.
func unschedulableHint(message string) shellword.Remedy {
	reasons := unschedulable.Parse(message)
	isPressure := func(r unschedulable.Reason) bool {
		return r.Cause == unschedulable.Taint && strings.HasSuffix(r.Subject, "-pressure")
	}
	switch {
	case reasons.Has(unschedulable.AfterEviction):
		return "correct what the eviction names; an edited workload starts at once"
	case reasons.Has(unschedulable.TooManyPods):
		return "run fewer pods, or raise the kubelet's maxPods"
	case reasons.Has(unschedulable.PortHeld):
		return "free the port or choose another"
	case slices.ContainsFunc(reasons, isPressure):
		return "free the resource of which the node is short"
	case reasons.Has(unschedulable.NoDevices):
		return "check that the devices' driver runs, and compare the node's ResourceSlices and DeviceTaintRules with its ResourceClaims"
	case reasons.Has(unschedulable.DeviceClassMissing):
		return "install the devices' driver, which usually creates the DeviceClass, or correct the claim's deviceClassName"
	case reasons.Has(unschedulable.ResourceClaimMissing, unschedulable.TemplateMissing):
		return "create it in the pod's namespace, or correct its name in the pod's resourceClaims"
	case reasons.Has(unschedulable.Insufficient):
		return "lower resources.requests here or in another workload; a limit without a request counts as one"
	case reasons.Has(unschedulable.ClaimMissing):
		return "create the claim, or correct the pod's claimName; Helm creates a chart's deleted claim at the next upgrade"
	default:
		return "check the pod's requests, host ports, node selector, tolerations and claims"
	}
}
