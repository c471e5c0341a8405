package podadmit

import (
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/node/util/sysctl"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// safe is upstream's list of sysctls that have no effect outside the pod. All are namespaced on
// every supported kernel.
var safe = []string{
	"kernel.shm_rmid_forced",
	"net.ipv4.ip_local_port_range",
	"net.ipv4.tcp_syncookies",
	"net.ipv4.ping_group_range",
	"net.ipv4.ip_unprivileged_port_start",
	"net.ipv4.ip_local_reserved_ports",
	"net.ipv4.tcp_keepalive_time",
	"net.ipv4.tcp_fin_timeout",
	"net.ipv4.tcp_keepalive_intvl",
	"net.ipv4.tcp_keepalive_probes",
	"net.ipv4.tcp_rmem",
	"net.ipv4.tcp_wmem",
	"net.ipv4.tcp_slow_start_after_idle",
	"net.ipv4.tcp_notsent_lowat",
}

// sysctls rejects a pod whose sysctls would have an effect outside the pod.
func sysctls(n Node, pod *v1.Pod, _ []*v1.Pod) *Rejection {
	if pod.Spec.SecurityContext == nil {
		return nil
	}
	for _, s := range pod.Spec.SecurityContext.Sysctls {
		name := criconfig.SysctlName(s.Name)
		why := ""
		namespace, _, _ := sysctl.GetNamespace(name)
		switch {
		case !listed(safe, name) && !listed(n.UnsafeSysctls, name):
			why = "not allowlisted: add it to the kubelet's setting allowedUnsafeSysctls"
		case criconfig.SharesWithHost(pod, namespace):
			why = fmt.Sprintf("not allowed with host %s enabled", namespace)
		}
		if why != "" {
			return &Rejection{"SysctlForbidden", fmt.Sprintf("forbidden sysctl: %q %s", name, why)}
		}
	}
	return nil
}

// CheckSysctls validates a list of allowed unsafe sysctls. Each entry is a name or a prefix
// followed by *, and must be namespaced.
func CheckSysctls(list []string) error {
	for _, entry := range list {
		if namespace, name, _ := sysctl.GetNamespace(entry); namespace == sysctl.UnknownNamespace {
			return fmt.Errorf("the sysctls %q are not known to be namespaced", name)
		}
		if strings.Contains(strings.TrimSuffix(entry, "*"), "*") {
			return fmt.Errorf("%q: * is allowed only at the end", entry)
		}
	}
	return nil
}

// listed reports whether name matches an entry of list, which may end in *.
func listed(list []string, name string) bool {
	return slices.ContainsFunc(list, func(entry string) bool {
		entry = criconfig.SysctlName(entry)
		if prefix, ok := strings.CutSuffix(entry, "*"); ok {
			return strings.HasPrefix(name, prefix)
		}
		return entry == name
	})
}
