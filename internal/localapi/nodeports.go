package localapi

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/warning"
	"k8s.io/client-go/kubernetes"
	core "k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/utils/ptr"
)

// omitSpareNodePorts leaves a LoadBalancer only the node ports that a client has named. A cloud's load balancer
// connects to node ports, so the API allocates them by default. Where the host is the load balancer, each would only be
// a second, random port that is open.
func omitSpareNodePorts(ctx context.Context, service, old *core.Service) {
	if service.Spec.Type != core.ServiceTypeLoadBalancer || service.Spec.LoadBalancerClass != nil {
		return
	}
	if requestsAllocation(service) {
		warning.AddWarning(ctx, "", "spec.allocateLoadBalancerNodePorts has no effect, because the host is the load balancer; remove it, and set nodePort if you need one")
	}
	service.Spec.AllocateLoadBalancerNodePorts = new(false)
	if !allocatesNodePorts(old) || len(service.ManagedFields) == 0 {
		return
	}

	// The API allocates a port after it has recorded who wrote each field, so an allocated port has no field manager.
	named := namedNodePorts(service)
	for i, port := range service.Spec.Ports {
		if !named.Has(fmt.Sprintf(`k:{"port":%d,"protocol":%q}`, port.Port, port.Protocol)) {
			service.Spec.Ports[i].NodePort = 0
		}
	}
}

// checkNodePortQuota counts a new LoadBalancer as it was written, which Kubernetes' conformance tests require. The
// quota's own admission sees the Service only after omitSpareNodePorts.
func checkNodePortQuota(ctx context.Context, client kubernetes.Interface, namespace string, service *core.Service) error {
	if service.Spec.Type != core.ServiceTypeLoadBalancer || !allocatesNodePorts(service) {
		return nil
	}
	quotas, err := client.CoreV1().ResourceQuotas(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list the quotas: %w", err)
	}

	const resource = corev1.ResourceServicesNodePorts
	requested := int64(len(service.Spec.Ports))
	for _, quota := range quotas.Items {
		used := quota.Status.Used[resource]
		if hard, isLimited := quota.Status.Hard[resource]; isLimited && used.Value()+requested > hard.Value() {
			return fmt.Errorf("exceeded quota: %s, requested: %s=%d, used: %[2]s=%[4]d, limited: %[2]s=%[5]d; set spec.allocateLoadBalancerNodePorts to false",
				quota.Name, resource, requested, used.Value(), hard.Value())
		}
	}
	return nil
}

// requestsAllocation reports whether a client has applied allocateLoadBalancerNodePorts: true, which is also the default.
func requestsAllocation(service *core.Service) bool {
	const field = "allocateLoadBalancerNodePorts"
	appliesField := func(entry metav1.ManagedFieldsEntry) bool {
		return entry.Operation == metav1.ManagedFieldsOperationApply && entry.FieldsV1 != nil && strings.Contains(entry.FieldsV1.GetRawString(), field)
	}
	isApplied := slices.ContainsFunc(service.ManagedFields, appliesField) || strings.Contains(service.Annotations[core.LastAppliedConfigAnnotation], field)
	return isApplied && allocatesNodePorts(service)
}

// namedNodePorts returns the keys of the ports whose nodePort has a field manager.
func namedNodePorts(service *core.Service) sets.Set[string] {
	keys := sets.New[string]()
	for _, entry := range service.ManagedFields {
		var fields struct {
			Spec struct {
				Ports map[string]map[string]any `json:"f:ports"`
			} `json:"f:spec"`
		}
		if entry.FieldsV1 != nil {
			_ = json.Unmarshal([]byte(entry.FieldsV1.GetRawString()), &fields) // the API has encoded it
		}
		for key, port := range fields.Spec.Ports {
			if _, isManaged := port["f:nodePort"]; isManaged {
				keys.Insert(key)
			}
		}
	}
	return keys
}

func allocatesNodePorts(service *core.Service) bool {
	if service.Spec.Type == core.ServiceTypeLoadBalancer {
		return ptr.Deref(service.Spec.AllocateLoadBalancerNodePorts, true)
	}
	return service.Spec.Type == core.ServiceTypeNodePort
}

// keepNodePorts does what the API does after admission: a port without a node port keeps that of the old port with
// its name, unless another port requests it.
func keepNodePorts(service, old *core.Service) {
	if !allocatesNodePorts(old) || !allocatesNodePorts(service) {
		return
	}
	byName := map[string]int32{}
	for _, port := range old.Spec.Ports {
		byName[port.Name] = port.NodePort
	}
	requested := sets.New[int32]()
	for _, port := range service.Spec.Ports {
		requested.Insert(port.NodePort)
	}
	for i, port := range service.Spec.Ports {
		if kept := byName[port.Name]; port.NodePort == 0 && !requested.Has(kept) {
			service.Spec.Ports[i].NodePort = kept
		}
	}
}
