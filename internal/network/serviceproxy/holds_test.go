package serviceproxy

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
)

// A portHistory changes who wants port 80 of the host. A Service with a lower index is older.
type portHistory struct {
	*fixture
	t        *testing.T
	services map[int]*v1.Service
}

func (h *portHistory) publish(i int, text string) {
	service := parseService(h.t, i, text)
	service.Spec.ClusterIPs = []string{service.Spec.ClusterIP}
	h.set(h.services[i], service)
	h.services[i] = service
	h.assign()
}

func (h *portHistory) remove(i int) {
	h.set(h.services[i], nil)
	delete(h.services, i)
	h.assign()
}

func (h *portHistory) listen(owners ...string) {
	h.host.occupants = nil
	for _, owner := range owners {
		h.host.occupants = append(h.host.occupants, occupant{frontend: tcp("", 80), owner: owner, socket: true})
	}
	h.assign()
}

func (h *portHistory) reserve(i int) {
	service := parseService(h.t, i, "")
	requests := hostport.OfLoadBalancer(health.Object{Kind: "Service", Namespace: "ns", Name: service.Name}, service)
	h.cfg.Ports.Reserve([]hostport.Reservation{{Application: "shop", Requests: requests}})
	h.assign()
}

func (h *portHistory) startWorkload(hostNetwork bool) {
	spec := &v1.PodSpec{HostNetwork: hostNetwork, Containers: []v1.Container{{Ports: []v1.ContainerPort{{ContainerPort: 80, HostPort: 80}}}}}
	request := hostport.OfPod(health.Object{Kind: "Deployment", Namespace: "ns", Name: "web"}, map[string]string{"app": "web"}, spec)[0]
	h.cfg.Ports.Update(func(holds []portregistry.Hold) []portregistry.Hold {
		return append(holds, portregistry.Hold{Request: request})
	})
}

func (h *portHistory) result() (lines []string) {
	for _, b := range h.bindings {
		lines = append(lines, fmt.Sprint(b.target.service.Name, " serves"))
	}
	for _, c := range append(h.conflicts, h.shadowed...) {
		_, cause, _ := strings.Cut(c.message, "of the host ")
		lines = append(lines, c.service.Name+": "+cause)
	}
	return lines
}

func TestPortStaysWithItsHolder(t *testing.T) {
	for name, tc := range map[string]struct {
		steps func(*portHistory)
		want  []string
	}{
		"an older Service comes later": {
			func(h *portHistory) { h.publish(1, ""); h.publish(0, "") },
			[]string{"svc1 serves", "svc0: is already used by Service ns/svc1"},
		},
		"the holder is deleted": {
			func(h *portHistory) { h.publish(2, ""); h.publish(1, ""); h.publish(0, ""); h.remove(2) },
			[]string{"svc0 serves", "svc1: is already used by Service ns/svc0"},
		},
		"the holder will be created again": {
			func(h *portHistory) { h.publish(1, ""); h.reserve(1); h.publish(0, ""); h.remove(1) },
			[]string{"svc0: is already used by Service ns/svc1"},
		},
		"the holder is renamed": {
			func(h *portHistory) {
				h.publish(1, "")
				h.reserve(1)
				h.publish(0, "")
				h.reserve(2)
				h.remove(1)
				h.publish(2, "")
			},
			[]string{"svc2 serves", "svc0: is already used by Service ns/svc2"},
		},
		"the holder retains one address": {
			func(h *portHistory) {
				h.publish(1, "")
				h.publish(0, "")
				h.publish(1, "spec: {loadBalancerIP: 192.0.2.2}")
			},
			[]string{"svc1 serves", "svc0 serves"},
		},
		"a process comes later": {
			func(h *portHistory) { h.publish(0, ""); h.listen("nginx") },
			[]string{"svc0 serves", "svc0: stays with the Service, so no traffic reaches nginx"},
		},
		"a process has stopped": {
			func(h *portHistory) { h.listen("sshd"); h.publish(0, ""); h.listen() },
			[]string{"svc0 serves"},
		},
		"a process restarts": {
			func(h *portHistory) { h.listen("sshd"); h.publish(0, ""); h.listen(); h.listen("sshd") },
			[]string{"svc0: is already used by sshd"},
		},
		"a workload is between two pods": {
			func(h *portHistory) { h.startWorkload(false); h.publish(0, "") },
			[]string{"svc0: is already used by Deployment ns/web"},
		},
		"the Service's own workload": {
			func(h *portHistory) { h.startWorkload(false); h.publish(0, "spec: {selector: {app: web}}") },
			[]string{"svc0 serves"},
		},
		"a pod on the host network listens again": {
			func(h *portHistory) { h.startWorkload(true); h.publish(0, ""); h.listen("web") },
			[]string{"svc0: is already used by web"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := &portHistory{fixture: newFixture(), t: t, services: map[int]*v1.Service{}}
			h.host.addresses = []netip.Addr{netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("192.0.2.3")}
			h.host.published = h.host.addresses
			tc.steps(h)
			for range 2 { // a further sync changes nothing
				if diff := cmp.Diff(h.result(), tc.want); diff != "" {
					t.Errorf("(-got +want):\n%s", diff)
				}
				h.assign()
			}
		})
	}
}
