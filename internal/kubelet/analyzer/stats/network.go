package stats

import (
	"context"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/cadvisormetrics"
	"github.com/holdfast-dev/holdfast/internal/lib/slowcall"
)

// podInterface is the name of a pod's main interface, by the runtimes' convention.
const podInterface = "eth0"

// A network is the counters of one network namespace.
type network struct {
	at         metav1.Time
	interfaces []cadvisormetrics.Interface
	main       string // the interface of the default route
}

// hostNetwork reads the host's network.
func (c *Collector) hostNetwork() network {
	interfaces, err := c.cfg.Machine.Interfaces(0)
	if !c.check("network", "", err) {
		return network{}
	}
	return network{metav1.Now(), interfaces, c.cfg.Machine.DefaultInterface()}
}

// podNetwork reads the network of a pod with a ready sandbox. It reads through the pause process.
// CRI-O runs no pause process, so podNetwork also tries pids, the containers' processes.
//
// Containers that run on another kernel have no processes on the host, and the host processes of their
// sandbox may be in the host's network namespace. For such a pod, podNetwork queries the runtime,
// and waits for at most timeout.
func (c *Collector) podNetwork(ctx context.Context, state *podState, pids []int, timeout time.Duration) network {
	if state.pod.Spec.HostNetwork {
		return c.host
	}
	sandbox := state.status.ReadySandbox().GetId()
	if len(state.virtual) > 0 {
		usage, err := slowcall.Do(ctx, c.calls, "network of "+sandbox, timeout, func(ctx context.Context) (*runtimeapi.NetworkUsage, error) {
			return c.cfg.Runtime.SandboxNetwork(ctx, sandbox)
		})
		c.check("network of pod", state.name(), err)
		return networkOf(usage)
	}

	sandboxGroup := c.cfg.PodGroups.Container(state.group, sandbox)
	pause, _ := c.cfg.Groups.Processes(sandboxGroup) // there may be no such cgroup
	for _, pid := range slices.Concat(pause, pids) {
		if interfaces, err := c.cfg.Machine.Interfaces(pid); err == nil { // otherwise the process has just exited
			return network{metav1.Now(), interfaces, podInterface}
		}
	}
	return network{}
}

// networkOf converts the runtime's stats, which have no packet counts.
func networkOf(usage *runtimeapi.NetworkUsage) network {
	n := network{at: metav1.Unix(0, usage.GetTimestamp()), main: usage.GetDefaultInterface().GetName()}
	all := append([]*runtimeapi.NetworkInterfaceUsage{usage.GetDefaultInterface()}, usage.GetInterfaces()...)
	for _, i := range all {
		if i.GetName() != "" && n.index(i.GetName()) < 0 {
			n.interfaces = append(n.interfaces, cadvisormetrics.Interface{
				Name:     i.GetName(),
				Received: cadvisormetrics.Traffic{Bytes: number(i.GetRxBytes()), Errors: number(i.GetRxErrors())},
				Sent:     cadvisormetrics.Traffic{Bytes: number(i.GetTxBytes()), Errors: number(i.GetTxErrors())},
			})
		}
	}
	return n
}

func (n *network) index(name string) int {
	return slices.IndexFunc(n.interfaces, func(i cadvisormetrics.Interface) bool { return i.Name == name })
}

// stats returns the Summary's form. Without a default route, eth0 is the default interface, as it
// always is upstream.
func (n *network) stats() *statsapi.NetworkStats {
	if len(n.interfaces) == 0 {
		return nil
	}
	s := &statsapi.NetworkStats{Time: n.at, Interfaces: make([]statsapi.InterfaceStats, len(n.interfaces))}
	for i := range n.interfaces {
		in := &n.interfaces[i].Received
		out := &n.interfaces[i].Sent
		s.Interfaces[i] = statsapi.InterfaceStats{Name: n.interfaces[i].Name, RxBytes: in.Bytes, RxErrors: in.Errors, TxBytes: out.Bytes, TxErrors: out.Errors}
	}
	for _, name := range []string{n.main, podInterface} {
		if i := n.index(name); i >= 0 {
			s.InterfaceStats = s.Interfaces[i]
			break
		}
	}
	return s
}
