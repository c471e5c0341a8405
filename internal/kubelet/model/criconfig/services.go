package criconfig

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// NeedsServices reports whether a pod's environment depends on Service objects.
func (n *Node) NeedsServices(pod *v1.Pod) bool {
	return n.ServiceHost == "" || serviceLinksEnabled(pod)
}

func serviceLinksEnabled(pod *v1.Pod) bool {
	return pod.Spec.EnableServiceLinks == nil || *pod.Spec.EnableServiceLinks
}

// serviceEnv returns a pod's service variables: always the API server's, and those of the Services
// in its namespace if service links are enabled. As upstream, a Service "kubernetes" in the pod's
// namespace shadows the API server's.
func (n *Node) serviceEnv(pod *v1.Pod, services []*v1.Service) map[string]string {
	var api, linked []*v1.Service
	for _, s := range services {
		if s.Spec.ClusterIP == "" || s.Spec.ClusterIP == v1.ClusterIPNone || len(s.Spec.Ports) == 0 {
			continue
		}
		if s.Namespace == v1.NamespaceDefault && s.Name == apiServiceName {
			api = append(api, s)
		} else if s.Namespace == pod.Namespace && serviceLinksEnabled(pod) {
			linked = append(linked, s)
		}
	}

	if n.ServiceHost != "" {
		api = n.localAPIServices(pod)
	}
	if slices.ContainsFunc(linked, func(s *v1.Service) bool { return s.Name == apiServiceName }) {
		api = nil
	}

	out := map[string]string{}
	for _, s := range slices.Concat(api, linked) {
		addService(out, s)
	}
	return out
}

// The API server's Service in the namespace "default".
const (
	apiServiceName = "kubernetes"
	apiServicePort = 443
)

// localAPIServices returns the addresses at which a pod reaches the node's own API server, as Services. The
// preferred address is last, so that its variables win.
func (n *Node) localAPIServices(pod *v1.Pod) []*v1.Service {
	port, err := strconv.ParseInt(n.ServicePort, 10, 32)
	if err != nil {
		port = apiServicePort
	}
	services := []*v1.Service{apiService(n.ServiceHost, int32(port))}

	if n.APIClusterIP == nil {
		return services
	}
	if ip := n.APIClusterIP(pod.Spec.HostNetwork); ip.IsValid() {
		services = append(services, apiService(ip.String(), apiServicePort))
	}
	return services
}

func apiService(host string, port int32) *v1.Service {
	s := &v1.Service{Spec: v1.ServiceSpec{ClusterIP: host, Ports: []v1.ServicePort{{Name: "https", Port: port}}}}
	s.Name = apiServiceName
	return s
}

// addService adds one Service's variables: NAME_SERVICE_HOST and _PORT, one for each named port,
// and the legacy NAME_PORT family.
func addService(out map[string]string, s *v1.Service) {
	prefix := envName(s.Name)
	host := s.Spec.ClusterIP
	out[prefix+"_SERVICE_HOST"] = host
	out[prefix+"_SERVICE_PORT"] = strconv.Itoa(int(s.Spec.Ports[0].Port))
	for i, p := range s.Spec.Ports {
		number := strconv.Itoa(int(p.Port))
		if p.Name != "" {
			out[prefix+"_SERVICE_PORT_"+envName(p.Name)] = number
		}
		protocol := p.Protocol
		if protocol == "" {
			protocol = v1.ProtocolTCP
		}
		lower := strings.ToLower(string(protocol))
		url := lower + "://" + net.JoinHostPort(host, number)
		if i == 0 {
			out[prefix+"_PORT"] = url
		}
		port := fmt.Sprintf("%s_PORT_%s_%s", prefix, number, protocol)
		out[port] = url
		out[port+"_PROTO"] = lower
		out[port+"_PORT"] = number
		out[port+"_ADDR"] = host
	}
}

func envName(s string) string { return strings.ToUpper(strings.ReplaceAll(s, "-", "_")) }
