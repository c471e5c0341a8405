package netpolicy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// runtimeTimeout bounds a listing, so that a hung runtime delays a change of policy but does not
// prevent it.
const runtimeTimeout = 10 * time.Second

// Runtime is the part of CRI's runtime service that knows the pods' addresses.
type Runtime interface {
	ListPodSandbox(context.Context, *runtimeapi.ListPodSandboxRequest, ...grpc.CallOption) (*runtimeapi.ListPodSandboxResponse, error)
	PodSandboxStatus(context.Context, *runtimeapi.PodSandboxStatusRequest, ...grpc.CallOption) (*runtimeapi.PodSandboxStatusResponse, error)
}

// A sandbox is a pod as the runtime knows it.
type sandbox struct {
	*runtimeapi.PodSandbox
	addresses []netip.Addr
	// port is the name of its port of the bridge, or "".
	port string
	// object is the pod as last seen in the API, or nil. A static pod may start before it has a
	// mirror, and any pod may outlive its object.
	object *v1.Pod
}

// listSandboxes returns all sandboxes by ID. It queries the addresses and ports that known does not have.
func listSandboxes(ctx context.Context, runtime Runtime, portOf func(id string) string, known map[string]*sandbox) (map[string]*sandbox, error) {
	ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
	defer cancel()
	list, err := runtime.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{})
	if err != nil {
		return nil, fmt.Errorf("list sandboxes: %w", err)
	}

	all := map[string]*sandbox{}
	for _, item := range list.GetItems() {
		s := &sandbox{PodSandbox: item}
		previous := known[item.GetId()]
		if previous != nil {
			s.addresses = previous.addresses
			s.port = previous.port
			s.object = previous.object
		}
		// A sandbox that is not ready retains its addresses, and containers, until it is stopped.
		ready := item.GetState() == runtimeapi.PodSandboxState_SANDBOX_READY
		isNewOrChanged := previous == nil || previous.GetState() != item.GetState()
		mayHaveReleased := !ready && len(s.addresses) > 0
		if isNewOrChanged || mayHaveReleased {
			s.addresses, err = sandboxAddresses(ctx, runtime, item.GetId())
			if err != nil {
				return nil, err
			}
		}
		if s.port == "" && len(s.addresses) > 0 {
			s.port = portOf(item.GetId())
		}
		all[item.GetId()] = s
	}
	return all, nil
}

// sandboxAddresses returns the addresses of a sandbox, or none if it uses the host network.
func sandboxAddresses(ctx context.Context, runtime Runtime, id string) ([]netip.Addr, error) {
	response, err := runtime.PodSandboxStatus(ctx, &runtimeapi.PodSandboxStatusRequest{PodSandboxId: id})
	if err != nil && status.Code(err) != codes.NotFound {
		return nil, fmt.Errorf("inspect sandbox %.12s: %w", id, err)
	}
	network := response.GetStatus().GetNetwork()
	var all []netip.Addr
	for _, ip := range append([]*runtimeapi.PodIP{{Ip: network.GetIp()}}, network.GetAdditionalIps()...) {
		if addr, err := netip.ParseAddr(ip.GetIp()); err == nil {
			all = append(all, addr)
		}
	}
	return all, nil
}

// podsIn returns the pods of a subnet, sorted by address. An address that has just been reused
// belongs to the newer sandbox.
func podsIn(subnet netip.Prefix, sandboxes map[string]*sandbox) []pod {
	oldestFirst := func(a, b *sandbox) int { return cmp.Compare(a.GetCreatedAt(), b.GetCreatedAt()) }
	byAddress := map[netip.Addr]pod{}
	for _, s := range slices.SortedFunc(maps.Values(sandboxes), oldestFirst) {
		if i := slices.IndexFunc(s.addresses, subnet.Contains); i >= 0 {
			byAddress[s.addresses[i]] = s.pod(s.addresses[i])
		}
	}
	return slices.SortedFunc(maps.Values(byAddress), func(a, b pod) int { return a.addr.Compare(b.addr) })
}

// pod returns what policies see of a sandbox. Without an API object, it has the labels with which the
// sandbox was created.
func (s *sandbox) pod(addr netip.Addr) pod {
	p := pod{addr: addr, namespace: s.GetMetadata().GetNamespace(), labels: s.GetLabels()}
	if s.object != nil {
		p.labels = s.object.Labels
		p.ports = namedPorts(s.object)
	}
	return p
}

// namedPorts returns the named ports of a pod's containers, including its sidecars.
func namedPorts(pod *v1.Pod) []v1.ContainerPort {
	var ports []v1.ContainerPort
	for _, c := range pod.Spec.InitContainers {
		if c.RestartPolicy != nil && *c.RestartPolicy == v1.ContainerRestartPolicyAlways {
			ports = append(ports, c.Ports...)
		}
	}
	for _, c := range pod.Spec.Containers {
		ports = append(ports, c.Ports...)
	}
	return slices.DeleteFunc(ports, func(p v1.ContainerPort) bool { return p.Name == "" })
}
