package podadmit

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func requests(list ...string) v1.ResourceList {
	out := v1.ResourceList{}
	for i := 0; i < len(list); i += 2 {
		out[v1.ResourceName(list[i])] = resource.MustParse(list[i+1])
	}
	return out
}

func newPod(name string, change func(*v1.Pod)) *v1.Pod {
	p := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("uid-" + name)},
		Spec:       v1.PodSpec{Containers: []v1.Container{{Name: "c", Image: "i"}}},
	}
	if change != nil {
		change(p)
	}
	return p
}

func requesting(list ...string) func(*v1.Pod) {
	return func(p *v1.Pod) { p.Spec.Containers[0].Resources.Requests = requests(list...) }
}

func usingPort(port int32, ip string, protocol v1.Protocol) func(*v1.Pod) {
	return func(p *v1.Pod) {
		p.Spec.Containers[0].Ports = []v1.ContainerPort{{ContainerPort: 80, HostPort: port, HostIP: ip, Protocol: protocol}}
	}
}

func initUsingPort(port int32, policy *v1.ContainerRestartPolicy) func(*v1.Pod) {
	return func(p *v1.Pod) {
		p.Spec.InitContainers = []v1.Container{{Name: "init", Image: "i", RestartPolicy: policy, Ports: []v1.ContainerPort{{ContainerPort: 80, HostPort: port}}}}
	}
}

func under(pressure ...v1.NodeConditionType) func(*Node) {
	return func(n *Node) { n.Pressure = pressure }
}

func withVolume(source v1.VolumeSource, from string) func(*v1.Pod) {
	return func(p *v1.Pod) {
		p.Annotations = map[string]string{"kubernetes.io/config.source": from}
		p.Spec.Volumes = []v1.Volume{{Name: "v", VolumeSource: source}}
		p.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "v", MountPath: "/v"}}
	}
}

func TestAdmit(t *testing.T) {
	evict := v1.Taint{Key: "gone", Value: "soon", Effect: v1.TaintEffectNoExecute}
	tests := map[string]struct {
		pod    func(*v1.Pod)
		node   func(*Node)
		others []*v1.Pod
		want   *Rejection
	}{
		"memory is low, none is requested": {
			node: under(v1.NodeMemoryPressure),
			want: &Rejection{"Evicted", "The node had condition: [MemoryPressure]. "},
		},
		"disk pressure, but the pod ran before a reboot": {
			pod:  func(p *v1.Pod) { p.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "c"}} },
			node: under(v1.NodeDiskPressure),
		},
		"memory is low, some is requested": {pod: requesting("memory", "64Mi"), node: under(v1.NodeMemoryPressure)},
		"memory is low, which is tolerated": {
			pod: func(p *v1.Pod) {
				p.Spec.Tolerations = []v1.Toleration{{Key: "node.kubernetes.io/memory-pressure", Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoSchedule}}
			},
			node: under(v1.NodeMemoryPressure),
		},
		"memory is low, something else is tolerated": {
			pod: func(p *v1.Pod) {
				p.Spec.Tolerations = []v1.Toleration{{Key: "node.kubernetes.io/disk-pressure", Operator: v1.TolerationOpExists}}
			},
			node: under(v1.NodeMemoryPressure),
			want: &Rejection{"Evicted", "The node had condition: [MemoryPressure]. "},
		},
		"the disk is low": {
			pod: requesting("memory", "64Mi"), node: under(v1.NodeDiskPressure),
			want: &Rejection{"Evicted", "The node had condition: [DiskPressure]. "},
		},
		"the disk is low, which is tolerated": {
			pod:  func(p *v1.Pod) { p.Spec.Tolerations = []v1.Toleration{{Operator: v1.TolerationOpExists}} },
			node: under(v1.NodeDiskPressure),
			want: &Rejection{"Evicted", "The node had condition: [DiskPressure]. "},
		},
		"PIDs and memory are low": {
			pod: requesting("memory", "64Mi"), node: under(v1.NodeMemoryPressure, v1.NodePIDPressure),
			want: &Rejection{"Evicted", "The node had condition: [MemoryPressure PIDPressure]. "},
		},
		"the disk is low, the pod is critical": {
			pod: func(p *v1.Pod) { p.Spec.Priority = new(int32(2_000_000_000)) }, node: under(v1.NodeDiskPressure),
		},
		"the disk is low, the pod is important": {
			pod: func(p *v1.Pod) { p.Spec.Priority = new(int32(1_999_999_999)) }, node: under(v1.NodeDiskPressure),
			want: &Rejection{"Evicted", "The node had condition: [DiskPressure]. "},
		},
		"the disk is low, the pod is static": {
			pod: func(p *v1.Pod) { p.Annotations = map[string]string{"kubernetes.io/config.source": "file"} }, node: under(v1.NodeDiskPressure),
		},
		"ephemeral claim": {pod: withVolume(v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}}, "api")},
		"ephemeral claim, and static": {
			pod:  withVolume(v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}}, "file"),
			want: &Rejection{"UnsupportedField", "spec.volumes[0] (v): ephemeral: not available to static pods: create the pod with kubectl"},
		},
		"fits":      {pod: requesting("cpu", "500m", "memory", "64Mi")},
		"fits just": {pod: requesting("cpu", "1500m"), others: []*v1.Pod{newPod("o", requesting("cpu", "500m"))}},
		"too much CPU": {
			pod: requesting("cpu", "1501m", "memory", "5Gi"), others: []*v1.Pod{newPod("o", requesting("cpu", "500m"))},
			want: &Rejection{"OutOfcpu", "Node didn't have enough resource: cpu, requested: 1501, used: 500, capacity: 2000"},
		},
		"too much CPU with the overhead of both": {
			pod:    func(p *v1.Pod) { requesting("cpu", "1")(p); p.Spec.Overhead = requests("cpu", "300m") },
			others: []*v1.Pod{newPod("o", func(p *v1.Pod) { requesting("cpu", "500m")(p); p.Spec.Overhead = requests("cpu", "300m") })},
			want:   &Rejection{"OutOfcpu", "Node didn't have enough resource: cpu, requested: 1300, used: 800, capacity: 2000"},
		},
		"too much memory": {
			pod:  requesting("memory", "5Gi"),
			want: &Rejection{"OutOfmemory", "Node didn't have enough resource: memory, requested: 5368709120, used: 0, capacity: 1073741824"},
		},
		"an extended resource of the cluster": {pod: requesting("example.com/license", "1")},
		"an extended resource of a static pod": {
			pod: func(p *v1.Pod) {
				requesting("example.com/gpu", "1")(p)
				p.Annotations = map[string]string{"kubernetes.io/config.source": "file"}
			},
			want: &Rejection{"OutOfexample.com/gpu", "Node didn't have enough resource: example.com/gpu, requested: 1, used: 0, capacity: 0"},
		},
		"a device that is not here": {
			pod:  requesting("example.com/gpu", "1"),
			node: func(n *Node) { n.Node.Status.Allocatable["example.com/gpu"] = resource.MustParse("0") },
			want: &Rejection{"OutOfexample.com/gpu", "Node didn't have enough resource: example.com/gpu, requested: 1, used: 0, capacity: 0"},
		},
		"too many pods": {
			others: []*v1.Pod{newPod("a", nil), newPod("b", nil)},
			want:   &Rejection{"OutOfpods", "Node didn't have enough resource: pods, requested: 1, used: 2, capacity: 2"},
		},
		"selector": {
			pod:  func(p *v1.Pod) { p.Spec.NodeSelector = map[string]string{"disk": "fast"} },
			want: &Rejection{"NodeAffinity", "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector"},
		},
		"selector that matches": {pod: func(p *v1.Pod) { p.Spec.NodeSelector = map[string]string{"zone": "a"} }},
		"another node": {
			pod:  func(p *v1.Pod) { p.Spec.NodeName = "elsewhere" },
			want: &Rejection{"NodeName", "Predicate NodeName failed: node(s) didn't match the requested node name"},
		},
		"port in use on all addresses": {
			pod: usingPort(8080, "10.0.0.1", ""), others: []*v1.Pod{newPod("o", usingPort(8080, "", v1.ProtocolTCP))},
			want: &Rejection{"NodePorts", "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports"},
		},
		"port in use, and too much CPU": {
			pod: func(p *v1.Pod) { usingPort(8080, "", "")(p); requesting("cpu", "3")(p) }, others: []*v1.Pod{newPod("o", usingPort(8080, "", ""))},
			want: &Rejection{"OutOfcpu", "Node didn't have enough resource: cpu, requested: 3000, used: 0, capacity: 2000"},
		},
		"port of an init container": {pod: usingPort(8080, "", ""), others: []*v1.Pod{newPod("o", initUsingPort(8080, nil))}},
		"port of a sidecar": {
			pod: usingPort(8080, "", ""), others: []*v1.Pod{newPod("o", initUsingPort(8080, new(v1.ContainerRestartPolicyAlways)))},
			want: &Rejection{"NodePorts", "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports"},
		},
		"port on another address":  {pod: usingPort(8080, "10.0.0.1", ""), others: []*v1.Pod{newPod("o", usingPort(8080, "10.0.0.2", ""))}},
		"port of another protocol": {pod: usingPort(53, "", v1.ProtocolUDP), others: []*v1.Pod{newPod("o", usingPort(53, "", v1.ProtocolTCP))}},
		"taint": {
			node: func(n *Node) { n.Node.Spec.Taints = []v1.Taint{evict} },
			want: &Rejection{"TaintToleration", "Predicate TaintToleration failed: node(s) had taints that the pod didn't tolerate"},
		},
		"taint tolerated": {
			pod:  func(p *v1.Pod) { p.Spec.Tolerations = []v1.Toleration{{Key: "gone", Operator: v1.TolerationOpExists}} },
			node: func(n *Node) { n.Node.Spec.Taints = []v1.Taint{evict} },
		},
		"taint and a static pod": {
			pod:  func(p *v1.Pod) { p.Annotations = map[string]string{"kubernetes.io/config.source": "file"} },
			node: func(n *Node) { n.Node.Spec.Taints = []v1.Taint{evict} },
		},
		"taint that only keeps new pods away": {
			node: func(n *Node) { n.Node.Spec.Taints = []v1.Taint{{Key: "x", Effect: v1.TaintEffectNoSchedule}} },
		},
		"Windows": {
			pod:  func(p *v1.Pod) { p.Spec.OS = &v1.PodOS{Name: v1.Windows} },
			want: &Rejection{"PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS"},
		},
		"sysctl": {
			pod: func(p *v1.Pod) {
				p.Spec.SecurityContext = &v1.PodSecurityContext{Sysctls: []v1.Sysctl{{Name: "net/core/somaxconn", Value: "1"}}}
			},
			want: &Rejection{"SysctlForbidden", `forbidden sysctl: "net.core.somaxconn" not allowlisted: add it to the kubelet's setting allowedUnsafeSysctls`},
		},
		"sysctl that the node allows": {
			pod: func(p *v1.Pod) {
				p.Spec.SecurityContext = &v1.PodSecurityContext{Sysctls: []v1.Sysctl{{Name: "net.core.somaxconn", Value: "1"}}}
			},
			node: func(n *Node) { n.UnsafeSysctls = []string{"net.core.*"} },
		},
		"safe sysctl on the node's network": {
			pod: func(p *v1.Pod) {
				p.Spec.HostNetwork = true
				p.Spec.SecurityContext = &v1.PodSecurityContext{Sysctls: []v1.Sysctl{{Name: "net.ipv4.tcp_syncookies", Value: "1"}}}
			},
			want: &Rejection{"SysctlForbidden", `forbidden sysctl: "net.ipv4.tcp_syncookies" not allowed with host Net enabled`},
		},
		"user sysctl in the host's user namespace": {
			pod: func(p *v1.Pod) {
				p.Spec.SecurityContext = &v1.PodSecurityContext{Sysctls: []v1.Sysctl{{Name: "user.max_net_namespaces", Value: "1"}}}
			},
			node: func(n *Node) { n.UnsafeSysctls = []string{"user/*"} },
			want: &Rejection{"SysctlForbidden", `forbidden sysctl: "user.max_net_namespaces" not allowed with host User enabled`},
		},
		"user sysctl in the pod's user namespace": {
			pod: func(p *v1.Pod) {
				p.Spec.HostUsers = new(false)
				p.Spec.SecurityContext = &v1.PodSecurityContext{Sysctls: []v1.Sysctl{{Name: "user.max_net_namespaces", Value: "1"}}}
			},
			node: func(n *Node) { n.UnsafeSysctls = []string{"user/*"} },
		},
		"AppArmor by annotation": {
			pod: func(p *v1.Pod) {
				p.Annotations = map[string]string{"container.apparmor.security.beta.kubernetes.io/c": "runtime/default"}
			},
			want: &Rejection{"AppArmor", "Cannot enforce AppArmor: AppArmor is not enabled on the host"},
		},
		"strict groups": {
			pod: func(p *v1.Pod) {
				p.Spec.SecurityContext = &v1.PodSecurityContext{SupplementalGroupsPolicy: new(v1.SupplementalGroupsPolicyStrict)}
			},
			want: &Rejection{"SupplementalGroupsPolicyNotSupported", "SupplementalGroupsPolicy=Strict is not supported in this node"},
		},
		"UID that escapes the directory": {
			pod:  func(p *v1.Pod) { p.UID = "../../etc" },
			want: &Rejection{"FailedValidation", `metadata.uid: "../../etc" is not a valid directory name`},
		},
		"a node that is not registered": {
			pod:  func(p *v1.Pod) { p.Spec.NodeSelector = map[string]string{"disk": "fast"} },
			node: func(n *Node) { n.Node = nil },
		},
		"unsupported on a node that is not registered": {
			pod: func(p *v1.Pod) {
				p.Spec.Resources = &v1.ResourceRequirements{Claims: []v1.ResourceClaim{{Name: "gpu"}}}
			},
			node: func(n *Node) { n.Node = nil },
			want: &Rejection{"UnsupportedField", "spec.resources.claims: this version does not support it"},
		},
		"unsupported volume that no container uses": {
			pod: func(p *v1.Pod) {
				p.Spec.Volumes = []v1.Volume{{Name: "v", VolumeSource: v1.VolumeSource{ISCSI: &v1.ISCSIVolumeSource{}}}}
			},
		},
		"unsupported volume": {
			pod:  withVolume(v1.VolumeSource{ISCSI: &v1.ISCSIVolumeSource{}}, "api"),
			want: &Rejection{"UnsupportedField", "spec.volumes[0] (v): iscsi: this version cannot mount such volumes"},
		},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			n := Node{Node: &v1.Node{
				ObjectMeta: metav1.ObjectMeta{Name: "n", Labels: map[string]string{"zone": "a"}},
				Status:     v1.NodeStatus{Allocatable: requests("cpu", "2", "memory", "1Gi", "pods", "2")},
			}}
			if test.node != nil {
				test.node(&n)
			}
			if diff := cmp.Diff(Admit(n, newPod("new", test.pod), test.others), test.want); diff != "" {
				t.Errorf("got -, want +:\n%s", diff)
			}
		})
	}
}

func TestCheckSysctls(t *testing.T) {
	tests := map[string]string{
		"net.core.somaxconn": "", "net.core.*": "", "kernel.shm*": "", "user.*": "", "net/ipv4/conf/eth0.1/*": "",
		"vm.swappiness": "not known to be namespaced", "kernel.*": "not known to be namespaced", "net.*.x": "only at the end",
	}
	for entry, want := range tests {
		err := CheckSysctls([]string{"net.core.somaxconn", entry})
		wrongText := err != nil && !strings.Contains(err.Error(), want)
		if (err == nil) != (want == "") || wrongText {
			t.Errorf("%s: got %v, want %q", entry, err, want)
		}
	}
}
