package criconfig

import (
	"fmt"
	"maps"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/node/util/sysctl"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/runtimelabels"
)

// Sandbox returns a pod's sandbox configuration. cgroupParent is the pod's cgroup in the runtime's
// notation. users is the pod's user namespace, or nil for the host's.
func (n *Node) Sandbox(pod *v1.Pod, attempt uint32, cgroupParent string, users *UserIDs) (*runtimeapi.PodSandboxConfig, []Warning, error) {
	out := &runtimeapi.PodSandboxConfig{
		Metadata: &runtimeapi.PodSandboxMetadata{
			Name: pod.Name, Namespace: pod.Namespace, Uid: string(pod.UID), Attempt: attempt,
		},
		LogDirectory: LogDir(n.PodLogs, pod.Namespace, pod.Name, pod.UID),
		PortMappings: portMappings(pod),
		Labels:       sandboxLabels(pod),
		Annotations:  maps.Clone(pod.Annotations),
	}
	if !pod.Spec.HostNetwork {
		name, domain, err := n.Hostname(pod)
		if err != nil {
			return nil, nil, err
		}
		out.Hostname, err = kernelHostname(pod, name, domain)
		if err != nil {
			return nil, nil, err
		}
	}

	sc, err := sandboxSecurity(pod)
	if err != nil {
		return nil, nil, err
	}
	sc.NamespaceOptions.UsernsOptions = userNamespace(users)
	out.Linux = &runtimeapi.LinuxPodSandboxConfig{
		CgroupParent:    cgroupParent,
		SecurityContext: sc,
		Sysctls:         n.sysctls(pod),
	}
	out.Linux.Resources, out.Linux.Overhead = n.sandboxResources(pod)
	var warnings []Warning
	out.DnsConfig, warnings = n.PodDNS(pod)
	return out, warnings, nil
}

func sandboxLabels(pod *v1.Pod) map[string]string {
	out := map[string]string{}
	maps.Copy(out, pod.Labels)
	out[runtimelabels.PodName] = pod.Name
	out[runtimelabels.PodNamespace] = pod.Namespace
	out[runtimelabels.PodUID] = string(pod.UID)
	return out
}

// portMappings returns the ports of the regular containers, as upstream does. The runtime acts on
// those with a host port.
func portMappings(pod *v1.Pod) []*runtimeapi.PortMapping {
	var out []*runtimeapi.PortMapping
	for i := range pod.Spec.Containers {
		for _, p := range pod.Spec.Containers[i].Ports {
			m := &runtimeapi.PortMapping{ContainerPort: p.ContainerPort, HostPort: p.HostPort, HostIp: p.HostIP}
			switch p.Protocol {
			case v1.ProtocolUDP:
				m.Protocol = runtimeapi.Protocol_UDP
			case v1.ProtocolSCTP:
				m.Protocol = runtimeapi.Protocol_SCTP
			default:
				m.Protocol = runtimeapi.Protocol_TCP
			}
			out = append(out, m)
		}
	}
	return out
}

func sandboxSecurity(pod *v1.Pod) (*runtimeapi.LinuxSandboxSecurityContext, error) {
	out := &runtimeapi.LinuxSandboxSecurityContext{
		NamespaceOptions: namespaces(pod),
		// The sandbox runs only the pause binary, whatever profiles the containers use.
		Seccomp: &runtimeapi.SecurityProfile{ProfileType: runtimeapi.SecurityProfile_RuntimeDefault},
	}
	for _, c := range Containers(pod) {
		if c.SecurityContext != nil && isTrue(c.SecurityContext.Privileged) {
			out.Privileged = true
		}
	}

	psc := pod.Spec.SecurityContext
	if psc == nil {
		return out, nil
	}
	if psc.RunAsUser != nil { // runtimes reject a group without a user
		out.RunAsUser = int64Value(psc.RunAsUser)
		out.RunAsGroup = int64Value(psc.RunAsGroup)
	}

	out.SelinuxOptions = selinux(psc.SELinuxOptions)
	var err error
	out.SupplementalGroups, out.SupplementalGroupsPolicy, err = supplementalGroups(psc)
	if err != nil {
		return nil, fmt.Errorf("sandbox of pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	return out, nil
}

// sysctls returns the node's default sysctls, overridden by the pod's. They have dots as separators, the form
// that the runtime validates against the namespaces.
func (n *Node) sysctls(pod *v1.Pod) map[string]string {
	out := map[string]string{}
	for name, value := range n.DefaultSysctls {
		if namespace, _, _ := sysctl.GetNamespace(name); !SharesWithHost(pod, namespace) {
			out[SysctlName(name)] = value
		}
	}
	if pod.Spec.SecurityContext == nil {
		return out
	}
	for _, s := range pod.Spec.SecurityContext.Sysctls {
		out[SysctlName(s.Name)] = s.Value
	}
	return out
}

// SharesWithHost reports whether a pod uses the host's namespace of a kind, so that a sysctl would change the host.
func SharesWithHost(pod *v1.Pod, namespace sysctl.Namespace) bool {
	switch namespace {
	case sysctl.NetNamespace, sysctl.UTSNamespace:
		return pod.Spec.HostNetwork
	case sysctl.IPCNamespace:
		return pod.Spec.HostIPC
	case sysctl.UserNamespace:
		return !UsesUserNamespace(pod)
	default:
		return true
	}
}

// SysctlName returns a sysctl name with dots as separators. If the first separator is a slash, dots
// belong to the components, such as an interface name, and become slashes.
func SysctlName(name string) string {
	if i := strings.IndexAny(name, "./"); i < 0 || name[i] == '.' {
		return name
	}
	return strings.Map(func(r rune) rune {
		switch r {
		case '.':
			return '/'
		case '/':
			return '.'
		default:
			return r
		}
	}, name)
}
