package binder

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/component-helpers/resource"
	schedulinghelpers "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/deviceclaims"
)

// A snapshot is the state that one reconciliation works from.
type snapshot struct {
	node *corev1.Node
	// pods are the pods that are on the node and have not terminated.
	pods       []*corev1.Pod
	namespaces map[string]labels.Set // labels by namespace
	claims     map[string]*corev1.PersistentVolumeClaim
	volumes    []*corev1.PersistentVolume
	// waitsForConsumer says, by StorageClass, whether binding waits for the first consumer.
	waitsForConsumer map[string]bool
	// hasNoProvisioner says, by StorageClass, whether volumes are created statically.
	hasNoProvisioner map[string]bool
	// mustWait returns why a pending claim gets no volume yet, or nil. May be nil.
	mustWait func(*corev1.PersistentVolumeClaim) unschedulable.Reasons

	// nominated are the pending pods that reserve their resources against the pods considered after them.
	nominated []*corev1.Pod
	// devices is loaded when a pod needs it. Writing an allocation makes it outdated, so it is then
	// reset to nil.
	devices *deviceclaims.Inventory
	// provided are the extended resources that the pod under consideration gets as devices.
	provided []corev1.ResourceName
	// deadline is the earliest end of a wait for a device or a vacancy, or zero.
	deadline time.Time

	// shares counts the pods of each workload, as of the start of the reconciliation.
	shares workload.Shares
	// vacancies reserve resources against the pods of other workloads.
	vacancies []*corev1.Pod

	selectors selectors // see parsedSelectors
}

// wakeBy requests another reconciliation no later than deadline.
func (snap *snapshot) wakeBy(deadline time.Time) {
	if snap.deadline.IsZero() || deadline.Before(snap.deadline) {
		snap.deadline = deadline
	}
}

// withPods returns a snapshot with other pods on the node, in which volumes can be reserved without
// affecting snap.
func (snap *snapshot) withPods(pods []*corev1.Pod) *snapshot {
	trial := *snap
	trial.pods = pods
	trial.selectors = snap.parsedSelectors()
	trial.volumes = slices.Clone(snap.volumes)
	return &trial
}

// filter returns why pod cannot run on the node, or else the plan for its volumes. The pod must fit with
// the nominated pods, which reserve resources. It must also fit without them: they may never be bound, so
// they cannot satisfy its pod affinity.
func filter(pod *corev1.Pod, snap *snapshot) (unschedulable.Reasons, claimPlan) {
	reasons := fit(pod, snap)
	if len(reasons) == 0 && len(snap.nominated) > 0 {
		reasons = fit(pod, snap.withPods(slices.Concat(snap.pods, snap.nominated)))
	}
	if vacancies := snap.vacanciesAgainst(pod); len(reasons) == 0 && len(vacancies) > 0 {
		reasons = resourceReasons(pod, snap.withPods(slices.Concat(snap.pods, snap.nominated, vacancies)))
	}
	if len(reasons) > 0 {
		return reasons, claimPlan{}
	}
	return planClaims(pod, snap)
}

// fit returns why pod cannot run on the node, apart from its volumes.
func fit(pod *corev1.Pod, snap *snapshot) unschedulable.Reasons {
	var reasons unschedulable.Reasons
	if ok, err := nodeaffinity.GetRequiredNodeAffinity(pod).Match(snap.node); err != nil || !ok {
		reasons = append(reasons, unschedulable.New(unschedulable.Selector))
	}
	reasons = append(reasons, taintReasons(pod, snap.node)...)
	reasons = append(reasons, resourceReasons(pod, snap)...)
	if portsConflict(pod, snap.pods) {
		reasons = append(reasons, unschedulable.New(unschedulable.Ports))
	}
	return append(reasons, interPodReasons(pod, snap)...)
}

// taintReasons returns the cordon or the taint that excludes pod from the node.
func taintReasons(pod *corev1.Pod, node *corev1.Node) unschedulable.Reasons {
	logger := klog.TODO() // upstream's helper logs only tolerations that validation rejects
	if node.Spec.Unschedulable {
		cordon := corev1.Taint{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule}
		if !schedulinghelpers.TolerationsTolerateTaint(logger, pod.Spec.Tolerations, &cordon, false) {
			return unschedulable.Reasons{unschedulable.New(unschedulable.Cordoned)}
		}
	}

	all := node.Spec.Taints
	if metav1.GetControllerOfNoCopy(pod) != nil {
		all = slices.Concat(all, conditionTaints(node))
	}

	taint, found := schedulinghelpers.FindMatchingUntoleratedTaint(logger, all, pod.Spec.Tolerations, func(t *corev1.Taint) bool {
		return t.Effect == corev1.TaintEffectNoSchedule || t.Effect == corev1.TaintEffectNoExecute
	}, false)
	if found {
		return unschedulable.Reasons{unschedulable.New(unschedulable.Taint, taint.Key, taint.Value)}
	}
	return nil
}

// conditionTaints returns the taint that a cluster's node lifecycle controller gives a node that is not
// ready. It applies only to the pods of a workload, which would replace a rejected pod again and again.
// The kubelet decides whether pressure blocks new pods, and then taints the Node itself.
func conditionTaints(node *corev1.Node) []corev1.Taint {
	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady && c.Status != corev1.ConditionTrue {
			return []corev1.Taint{{Key: corev1.TaintNodeNotReady, Effect: corev1.TaintEffectNoSchedule}}
		}
	}
	return nil
}

// resourceReasons returns a reason for each resource of which pod requests more than the other pods leave
// free.
func resourceReasons(pod *corev1.Pod, snap *snapshot) unschedulable.Reasons {
	free := snap.node.Status.Allocatable.DeepCopy()
	if free == nil {
		return nil // not reported yet; the kubelet's own admission still applies
	}

	var reasons unschedulable.Reasons
	if limit, ok := free[corev1.ResourcePods]; ok && int64(len(snap.pods)) >= limit.Value() {
		reasons = append(reasons, unschedulable.New(unschedulable.TooManyPods))
	}

	requests := resource.PodRequests(pod, resource.PodResourcesOptions{})
	if len(requests) == 0 {
		return reasons
	}
	for _, other := range snap.pods {
		for name, quantity := range resource.PodRequests(other, resource.PodResourcesOptions{UseStatusResources: true}) {
			left := free[name]
			left.Sub(quantity)
			free[name] = left
		}
	}

	for _, name := range sortedNames(requests) {
		quantity := requests[name]
		left := free[name]
		isRequested := quantity.Cmp(apiresource.Quantity{}) > 0
		exceedsFree := isRequested && quantity.Cmp(left) > 0
		if exceedsFree && !slices.Contains(snap.provided, name) {
			reasons = append(reasons, unschedulable.New(unschedulable.Insufficient, name))
		}
	}
	return reasons
}

func sortedNames(list corev1.ResourceList) []corev1.ResourceName {
	names := make([]corev1.ResourceName, 0, len(list))
	for name := range list {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// hostPort is a port of the host that a pod uses.
type hostPort struct {
	ip       string
	protocol corev1.Protocol
	port     int32
}

func portsConflict(pod *corev1.Pod, others []*corev1.Pod) bool {
	requested := hostPorts(pod)
	for _, other := range others {
		for _, used := range hostPorts(other) {
			if slices.ContainsFunc(requested, used.conflicts) {
				return true
			}
		}
	}
	return false
}

func hostPorts(pod *corev1.Pod) []hostPort {
	var ports []hostPort
	add := func(c *corev1.Container) {
		for _, p := range c.Ports {
			if p.HostPort > 0 {
				ports = append(ports, hostPort{p.HostIP, p.Protocol, p.HostPort})
			}
		}
	}
	for i := range pod.Spec.Containers {
		add(&pod.Spec.Containers[i])
	}

	for i := range pod.Spec.InitContainers {
		policy := pod.Spec.InitContainers[i].RestartPolicy
		isSidecar := policy != nil && *policy == corev1.ContainerRestartPolicyAlways
		if isSidecar {
			add(&pod.Spec.InitContainers[i])
		}
	}
	return ports
}

// conflicts reports whether p and q cannot both be bound.
func (p hostPort) conflicts(q hostPort) bool {
	sharesAddress := p.ip == q.ip || p.isWildcard() || q.isWildcard()
	return p.port == q.port && p.protocol == q.protocol && sharesAddress
}

func (p hostPort) isWildcard() bool { return p.ip == "" || p.ip == "0.0.0.0" }
