package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
)

func (c *Cluster) portsOf(docs ...manifest.Document) []portUse {
	var uses []portUse
	for _, d := range docs {
		if service, ok := d.Object.(*v1.Service); ok {
			uses = append(uses, c.portsOfService(ObjectOf(d.Key), service)...)
		} else if pod, _ := d.Pod(); pod != nil && replicasOf(d) > 0 {
			uses = append(uses, portsOfPod(ObjectOf(d.Key), pod.Labels, &pod.Spec)...)
		}
	}
	return uses
}

// portsOfObjects returns the ports of the objects in the API. A workload has its ports even between two pods.
func (c *Cluster) portsOfObjects(ctx context.Context) ([]portUse, error) {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	services, err := c.Client.CoreV1().Services("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list Services: %w", err)
	}

	var uses []portUse
	for _, service := range services.Items {
		uses = append(uses, c.portsOfService(health.Object{Kind: kindService, Namespace: service.Namespace, Name: service.Name}, &service)...)
	}
	for object, w := range s.workloads {
		if w.desired > 0 && object.Kind != kindJob && object.Kind != kindCronJob {
			uses = append(uses, portsOfPod(object, w.template.Labels, &w.template.Spec)...)
		}
	}
	for _, pod := range s.pods {
		if owner := metav1.GetControllerOfNoCopy(pod); isActive(pod) && (owner == nil || owner.Kind == "Node") {
			uses = append(uses, portsOfPod(health.Pod(pod.Namespace, pod.Name), pod.Labels, &pod.Spec)...)
		}
	}
	slices.SortStableFunc(uses, func(a, b portUse) int { return strings.Compare(a.object.String(), b.object.String()) })
	return uses, nil
}

func (c *Cluster) portsOfService(object health.Object, service *v1.Service) []portUse {
	if c.NoLoadBalancer || !loadbalancer.IsDefault(service) {
		return nil
	}
	var uses []portUse
	for _, p := range service.Spec.Ports {
		uses = append(uses, portUse{
			protocol: cmp.Or(p.Protocol, v1.ProtocolTCP), number: p.Port, address: loadbalancer.RequestedAddresses(service),
			object: object, labels: service.Spec.Selector,
		})
	}
	return uses
}

func portsOfPod(object health.Object, podLabels labels.Set, spec *v1.PodSpec) []portUse {
	var uses []portUse
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		for _, p := range c.Ports {
			if p.HostIP == "0.0.0.0" {
				p.HostIP = ""
			}
			if p.HostPort != 0 {
				uses = append(uses, portUse{protocol: cmp.Or(p.Protocol, v1.ProtocolTCP), number: p.HostPort, address: p.HostIP, object: object, labels: podLabels})
			}
		}
	}
	return uses
}

// portsOfProcesses returns the host's IPv4 listeners on the wanted ports.
func portsOfProcesses(wanted []portUse) ([]portUse, error) {
	var uses []portUse
	for _, protocol := range []v1.Protocol{v1.ProtocolTCP, v1.ProtocolUDP} {
		listeners, err := podnet.Listeners(strings.ToLower(string(protocol)), false)
		if err != nil {
			return nil, fmt.Errorf("list the host's sockets: %w", err)
		}
		for _, l := range listeners {
			use := portUse{protocol: protocol, number: int32(l.Port)}
			if !slices.ContainsFunc(wanted, use.hasSamePort) {
				continue
			}
			use.process = l.Process()
			if l.Addr.IsValid() {
				use.address = l.Addr.String()
			}
			uses = append(uses, use)
		}
	}
	return uses, nil
}
