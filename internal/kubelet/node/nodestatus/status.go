package nodestatus

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	utilversion "k8s.io/apimachinery/pkg/util/version"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// facts contains the inputs of a node status.
type facts struct {
	now       metav1.Time
	capacity  v1.ResourceList // nil if it could not be read
	info      v1.NodeSystemInfo
	addresses []v1.NodeAddress
	images    []v1.ContainerImage

	deviceCapacity, deviceAllocatable v1.ResourceList
	deviceRemoved                     []string // names of the resources whose device plugin was removed

	pressure []v1.NodeConditionType // the pressure conditions that are true
	notReady []error
	handlers []v1.NodeRuntimeHandler
	features *v1.NodeFeatures
	inUse    []v1.UniqueVolumeName // sorted
}

// hasDeclaredFeatures reports whether the Node of a Kubernetes version has status.declaredFeatures.
// An older API server responds to that field with a warning.
func hasDeclaredFeatures(kubeletVersion string) bool {
	v, err := utilversion.ParseGeneric(kubeletVersion)
	return err != nil || v.AtLeast(utilversion.MajorMinor(1, 35))
}

// apply writes the facts into status and returns the event reasons of the conditions that changed.
// It preserves resources and conditions that other components own.
func apply(status *v1.NodeStatus, cfg Config, f facts) []string {
	if f.capacity != nil {
		setResources(status, cfg, f)
	}
	status.Addresses = f.addresses
	status.DaemonEndpoints.KubeletEndpoint.Port = int32(cfg.KubeletPort)
	status.NodeInfo = f.info
	status.Images = f.images
	status.RuntimeHandlers = f.handlers
	status.Features = f.features
	if hasDeclaredFeatures(f.info.KubeletVersion) {
		status.DeclaredFeatures = cfg.Features
	}
	status.VolumesInUse = f.inUse // the attach/detach controller owns volumesAttached

	var reasons []string
	for _, c := range conditions(f) {
		if setCondition(status, c.NodeCondition) {
			reasons = append(reasons, c.event)
		}
	}
	return reasons
}

// setResources sets capacity and allocatable. It preserves the resources that other components have
// written, with two exceptions. It removes the huge page sizes that the host lacks. It also removes
// an extended resource from allocatable if that resource has no capacity.
func setResources(status *v1.NodeStatus, cfg Config, f facts) {
	if status.Capacity == nil {
		status.Capacity = v1.ResourceList{}
	}
	if status.Allocatable == nil {
		status.Allocatable = v1.ResourceList{}
	}

	for name := range status.Capacity {
		if _, has := f.capacity[name]; !has && isHugePages(name) {
			delete(status.Capacity, name)
			delete(status.Allocatable, name)
		}
	}

	maps.Copy(status.Capacity, f.capacity)
	status.Capacity[v1.ResourcePods] = *resource.NewQuantity(maxPods(cfg, f.capacity), resource.DecimalSI)
	maps.Copy(status.Capacity, f.deviceCapacity)
	for _, name := range f.deviceRemoved {
		// Zero instead of absent shows that a device plugin owns the resource.
		status.Capacity[v1.ResourceName(name)] = *resource.NewQuantity(0, resource.DecimalSI)
	}

	for name := range status.Allocatable {
		if _, has := status.Capacity[name]; !has && isExtended(name) {
			delete(status.Allocatable, name)
		}
	}
	evictionReserve := cfg.EvictionReserve(status.Capacity)
	maps.Copy(status.Allocatable, allocatable(status.Capacity, cfg.Reserved, evictionReserve))
	maps.Copy(status.Allocatable, f.deviceAllocatable)
}

// maxPods returns the node's pod capacity.
func maxPods(cfg Config, capacity v1.ResourceList) int64 {
	if cfg.PodsPerCore > 0 {
		return min(cfg.MaxPods, cfg.PodsPerCore*capacity.Cpu().Value())
	}
	return cfg.MaxPods
}

func isHugePages(name v1.ResourceName) bool {
	return strings.HasPrefix(string(name), v1.ResourceHugePagesPrefix)
}

// isExtended reports whether a resource is an extended resource: one outside the kubernetes.io
// domain.
func isExtended(name v1.ResourceName) bool {
	text := string(name)
	isNative := !strings.Contains(text, "/") || strings.Contains(text, v1.ResourceDefaultNamespacePrefix)
	isQuotaName := strings.HasPrefix(text, v1.DefaultResourceRequestsPrefix)
	return !isNative && !isQuotaName
}

// maxNames limits the names reported per image, as upstream.
const maxNames = 5

// largest returns the limit largest images, or all if limit is negative. As upstream, ties are
// broken by descending ID.
func largest(list []*runtimeapi.Image, limit int) []v1.ContainerImage {
	list = slices.Clone(list)
	slices.SortFunc(list, func(a, b *runtimeapi.Image) int {
		return cmp.Or(cmp.Compare(b.GetSize(), a.GetSize()), strings.Compare(b.GetId(), a.GetId()))
	})
	if limit >= 0 && limit < len(list) {
		list = list[:limit]
	}
	var all []v1.ContainerImage
	for _, image := range list {
		names := slices.Concat(image.GetRepoDigests(), image.GetRepoTags())
		all = append(all, v1.ContainerImage{
			Names:     names[:min(len(names), maxNames)],
			SizeBytes: int64(image.GetSize()),
		})
	}
	return all
}

// allocatable returns the part of capacity that pods may request.
func allocatable(capacity, reserved, evictionReserve v1.ResourceList) v1.ResourceList {
	free := capacity.DeepCopy()
	subtract := func(name v1.ResourceName, amount resource.Quantity) {
		left, ok := free[name]
		if !ok {
			return
		}
		left.Sub(amount)
		if left.Sign() < 0 {
			left.Set(0)
		}
		free[name] = left
	}

	for _, list := range []v1.ResourceList{reserved, evictionReserve} {
		for name, amount := range list {
			subtract(name, amount)
		}
	}

	for name, amount := range capacity {
		if isHugePages(name) {
			subtract(v1.ResourceMemory, amount) // huge pages are preallocated from memory
		}
	}
	return free
}

// condition is a node condition with the reason of its event.
type condition struct {
	v1.NodeCondition
	event string
}

// conditions computes the four node conditions. Ready is last, as upstream.
func conditions(f facts) []condition {
	all := []condition{
		pressureCondition(v1.NodeMemoryPressure, f.pressure,
			conditionText{"KubeletHasInsufficientMemory", "kubelet has insufficient memory available", "NodeHasInsufficientMemory"},
			conditionText{"KubeletHasSufficientMemory", "kubelet has sufficient memory available", "NodeHasSufficientMemory"}),
		pressureCondition(v1.NodeDiskPressure, f.pressure,
			conditionText{"KubeletHasDiskPressure", "kubelet has disk pressure", "NodeHasDiskPressure"},
			conditionText{"KubeletHasNoDiskPressure", "kubelet has no disk pressure", "NodeHasNoDiskPressure"}),
		pressureCondition(v1.NodePIDPressure, f.pressure,
			conditionText{"KubeletHasInsufficientPID", "kubelet has insufficient PID available", "NodeHasInsufficientPID"},
			conditionText{"KubeletHasSufficientPID", "kubelet has sufficient PID available", "NodeHasSufficientPID"}),
		readyCondition(f.notReady),
	}
	for i := range all {
		all[i].LastHeartbeatTime = f.now
		all[i].LastTransitionTime = f.now
	}
	return all
}

// A conditionText contains upstream's reason, message and event reason for one status of a condition.
type conditionText struct{ reason, message, event string }

// pressureCondition returns the pressure condition of a kind, which is true if active contains the kind.
func pressureCondition(kind v1.NodeConditionType, active []v1.NodeConditionType, ifTrue, ifFalse conditionText) condition {
	status := v1.ConditionTrue
	text := ifTrue
	if !slices.Contains(active, kind) {
		status = v1.ConditionFalse
		text = ifFalse
	}
	return condition{v1.NodeCondition{Type: kind, Status: status, Reason: text.reason, Message: text.message}, text.event}
}

func readyCondition(notReady []error) condition {
	if err := utilerrors.NewAggregate(notReady); err != nil {
		return condition{v1.NodeCondition{
			Type: v1.NodeReady, Status: v1.ConditionFalse, Reason: "KubeletNotReady", Message: err.Error(),
		}, "NodeNotReady"}
	}
	return condition{v1.NodeCondition{
		Type: v1.NodeReady, Status: v1.ConditionTrue, Reason: "KubeletReady", Message: "kubelet is posting ready status",
	}, "NodeReady"}
}

// setCondition sets a condition, and reports whether an event is due. The last transition time changes only
// with the condition's status. As upstream, a new node's Ready condition causes no event.
func setCondition(status *v1.NodeStatus, c v1.NodeCondition) bool {
	i := slices.IndexFunc(status.Conditions, func(have v1.NodeCondition) bool { return have.Type == c.Type })
	if i < 0 {
		status.Conditions = append(status.Conditions, c)
		return c.Type != v1.NodeReady
	}
	changed := status.Conditions[i].Status != c.Status
	if !changed {
		c.LastTransitionTime = status.Conditions[i].LastTransitionTime
	}
	status.Conditions[i] = c
	return changed
}

func isReady(node *v1.Node) bool {
	for i := range node.Status.Conditions {
		if node.Status.Conditions[i].Type == v1.NodeReady {
			return node.Status.Conditions[i].Status == v1.ConditionTrue
		}
	}
	return false
}

// sameStatus compares two statuses, ignoring heartbeat times.
func sameStatus(a, b *v1.NodeStatus) bool {
	a = a.DeepCopy()
	b = b.DeepCopy()
	for _, status := range []*v1.NodeStatus{a, b} {
		for i := range status.Conditions {
			status.Conditions[i].LastHeartbeatTime = metav1.Time{}
		}
	}
	return equality.Semantic.DeepEqual(a, b)
}

// A statusWrite is a status that was sent, and the status that the API server stored as a result.
// They differ if the server drops fields that it does not know, or if a webhook changes them.
type statusWrite struct{ sent, stored *v1.NodeStatus }

// repeats reports whether writing desired over node would repeat w, and so would change nothing.
func (w statusWrite) repeats(node, desired *v1.Node) bool {
	return w.sent != nil && sameStatus(w.sent, &desired.Status) && sameStatus(w.stored, &node.Status)
}

// statusPatch returns the patch from node's status to desired's, conditional on node's UID.
//
// The API merges addresses by type and so cannot patch two of the same type. Changed addresses are
// therefore replaced as a whole.
func statusPatch(node, desired *v1.Node) ([]byte, error) {
	next := node.DeepCopy()
	next.Status = *desired.Status.DeepCopy()
	replace := len(node.Status.Addresses) > 0 && !slices.Equal(node.Status.Addresses, next.Status.Addresses)
	if replace {
		next.Status.Addresses = node.Status.Addresses
	}

	before, err := json.Marshal(node)
	if err != nil {
		return nil, err
	}
	after, err := json.Marshal(next)
	if err != nil {
		return nil, err
	}

	data, err := strategicpatch.CreateTwoWayMergePatch(before, after, v1.Node{})
	if err != nil {
		return nil, err
	}
	patch := map[string]any{}
	if err := json.Unmarshal(data, &patch); err != nil {
		return nil, err
	}
	if replace {
		status, ok := patch["status"].(map[string]any)
		if !ok {
			status = map[string]any{}
			patch["status"] = status
		}
		addresses := []any{map[string]string{"$patch": "replace"}}
		for _, address := range desired.Status.Addresses {
			addresses = append(addresses, address)
		}
		status["addresses"] = addresses
	}

	if node.UID != "" {
		patch["metadata"] = map[string]any{"uid": node.UID}
	}
	out, err := json.Marshal(patch)
	if err != nil {
		return nil, fmt.Errorf("encode: %w", err)
	}
	return out, nil
}
