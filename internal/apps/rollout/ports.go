package rollout

import (
	"cmp"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A hostPort is a port of the host.
type hostPort struct {
	protocol v1.Protocol
	number   int32
	// address is as written, or "" for all addresses.
	address string
}

// A portUse is a port that a LoadBalancer or a workload asks for.
type portUse struct {
	hostPort
	doc manifest.Document
}

// CheckPorts returns a problem for each port that an edit would take from the LoadBalancer of another application.
// The Service proxy prefers a pod's hostPort and an older Service, regardless of which had the port first.
func (c *Cluster) CheckPorts(e Edit) []manifest.Problem {
	if c.NoLoadBalancer || e.Restores {
		return nil
	}
	wanted := podPortsOf(e.After)
	if len(e.Before) > 0 { // The Services of a new application are the newest, so they take no port from another.
		wanted = append(wanted, loadBalancerPortsOf(e.After)...)
	}
	own := slices.Concat(podPortsOf(e.Before), loadBalancerPortsOf(e.Before))
	taken := loadBalancerPortsOf(e.Others)

	var f Findings
	for _, use := range wanted {
		isNew := !slices.ContainsFunc(own, func(old portUse) bool { return old.hostPort == use.hostPort })
		if i := slices.IndexFunc(taken, use.displaces); isNew && i >= 0 {
			f.hold(use.doc, "",
				fmt.Sprintf("%s port %d of the host is already used by %s", use.protocol, use.number, taken[i].doc.Key),
				"choose another port, or change the port of that Service")
		}
	}
	return f.Problems
}

// displaces reports whether u would get the clients of a LoadBalancer's port.
func (u portUse) displaces(balanced portUse) bool {
	if u.protocol != balanced.protocol || u.number != balanced.number || u.doc.Key == balanced.doc.Key {
		return false
	}
	pod, _ := u.doc.Pod()
	if pod == nil {
		return u.address == balanced.address
	}

	selector := balanced.doc.Object.(*v1.Service).Spec.Selector
	isEndpoint := len(selector) > 0 && u.doc.Key.Namespace == balanced.doc.Key.Namespace && labels.SelectorFromSet(selector).Matches(labels.Set(pod.Labels))
	sharesAddress := balanced.address == "" || slices.Contains([]string{"", "0.0.0.0", balanced.address}, u.address)
	return sharesAddress && !isEndpoint
}

func loadBalancerPortsOf(docs []manifest.Document) []portUse {
	var uses []portUse
	for _, d := range docs {
		service, ok := d.Object.(*v1.Service)
		if !ok || !loadbalancer.IsDefault(service) {
			continue
		}
		for _, p := range service.Spec.Ports {
			port := hostPort{protocol: cmp.Or(p.Protocol, v1.ProtocolTCP), number: p.Port, address: loadbalancer.RequestedAddresses(service)}
			uses = append(uses, portUse{port, d})
		}
	}
	return uses
}

func podPortsOf(docs []manifest.Document) []portUse {
	var uses []portUse
	for _, d := range docs {
		pod, _ := d.Pod()
		if pod == nil || replicasOf(d) == 0 {
			continue
		}
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			for _, p := range c.Ports {
				if p.HostPort != 0 {
					port := hostPort{protocol: cmp.Or(p.Protocol, v1.ProtocolTCP), number: p.HostPort, address: p.HostIP}
					uses = append(uses, portUse{port, d})
				}
			}
		}
	}
	return uses
}
