package health

// Problems of the pod network, Services and NetworkPolicies.
const (
	// PodNetworkFailed means that the pod network cannot be checked or repaired.
	PodNetworkFailed Code = "PodNetworkFailed"
	// PodNetworkBlocked means that a route or firewall rule of the host cuts pods off.
	PodNetworkBlocked Code = "PodNetworkBlocked"
	// PodNetworkContested means that a network manager of the host keeps detaching pods from their bridge.
	PodNetworkContested Code = "PodNetworkContested"
	// ServiceRulesFailed means that changes to Services do not reach the firewall.
	ServiceRulesFailed Code = "ServiceRulesFailed"
	// ServiceRangeOverlaps means that another network of the host uses part of the Service range.
	ServiceRangeOverlaps Code = "ServiceRangeOverlaps"
	// PortClosedByFirewall means that a firewall rule of the host keeps all other hosts from a published port.
	PortClosedByFirewall Code = "PortClosedByFirewall"
	// ServicePortInUse means that another Service, a workload, a process, a firewall rule or a setting of the node uses a Service's port.
	ServicePortInUse Code = "ServicePortInUse"
	// ServicePortNotListed means that a limited user has chosen a port that the namespace does not list, or an external IP, so it is not served.
	ServicePortNotListed Code = "ServicePortNotListed"
	// LoadBalancerContested means that another controller keeps overwriting the status of a LoadBalancer that the node serves.
	LoadBalancerContested Code = "LoadBalancerContested"
	// LoadBalancerIPUnavailable means that a LoadBalancer requests an address that the host does not have.
	LoadBalancerIPUnavailable Code = "LoadBalancerIPUnavailable"
	// NetworkPolicyNotEnforced means that a NetworkPolicy has no effect, because enforcement is off.
	NetworkPolicyNotEnforced Code = "NetworkPolicyNotEnforced"
	// NetworkPolicyUnguarded means that NetworkPolicies are enforced, but the kernel cannot stop a pod from using another pod's address.
	NetworkPolicyUnguarded Code = "NetworkPolicyUnguarded"
	// NetworkPolicyFailed means that the rules of NetworkPolicies cannot be applied, so the pods that they select do not start.
	NetworkPolicyFailed Code = "NetworkPolicyFailed"
)
