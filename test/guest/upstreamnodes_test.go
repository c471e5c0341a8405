//go:build guest

package guest_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/guest"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/hostimage"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// shellImage is the image of all containers and sandboxes.
const shellImage = "holdfast.local/shell:latest"

// evictionThreshold is so high that the kernel reclaims nothing before the kubelet acts.
const evictionThreshold = 1 << 30

var kubeletConfig = fmt.Sprintf(`apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: systemd
readOnlyPort: 10255
resolvConf: ""
makeIPTablesUtilChains: false
syncFrequency: 20s
volumeStatsAggPeriod: 10s
failSwapOn: false
memorySwap: {swapBehavior: NoSwap}
podPidsLimit: 64
evictionHard: {memory.available: "%d"}
enforceNodeAllocatable: [pods, kube-reserved, system-reserved]
kubeReserved: {cpu: 100m, memory: 700Mi, pid: "1000"}
kubeReservedCgroup: /runtime.slice
systemReserved: {cpu: 50m, memory: 300Mi, pid: "500"}
systemReservedCgroup: /system.slice
`, evictionThreshold)

// startKubelet, with the node's name as its argument, adds swap, and starts containerd and the kubelet.
const startKubelet = `modprobe zram; echo 4G >/sys/block/zram0/disksize; mkswap -q /dev/zram0; swapon /dev/zram0
daemon() { systemd-run --quiet --slice=runtime -p KillMode=process -p OOMScoreAdjust=-999 "$@"; }
daemon --unit=containerd -p Type=notify -p Delegate=yes -E "PATH=/opt/runtime:$PATH" /opt/runtime/containerd --log-level=warn
/opt/runtime/ctr --namespace=k8s.io images import --local /opt/shell.tar
daemon --unit=kubelet /opt/kubelet --config=/etc/kubernetes/config.yaml --kubeconfig=/etc/kubernetes/kubelet.conf \
	--tls-cert-file=/etc/kubernetes/tls.crt --tls-private-key-file=/etc/kubernetes/tls.key --hostname-override=%s --node-ip=10.0.2.15`

// A clusterNode is a machine whose kubelet has joined a control plane on the host.
type clusterNode struct {
	node
	name  string // also the namespace of its pods
	admin kubernetes.Interface
	names map[string]string // of pods and containers, by UID and ID
}

// A nodePair is Holdfast's node and upstream's.
type nodePair [2]*clusterNode

func startNodePair(t *testing.T) nodePair {
	t.Helper()
	ours, theirs := filepath.Join("..", "..", "bin", "holdfast-kubelet"), hostimage.Program(t, "upstream-kubelet")
	testkit.DependOn(t, ours, theirs)
	cluster := controlplane.Start(t, controlplane.Config{Arguments: map[controlplane.Component][]string{
		controlplane.APIServer: {"--disable-admission-plugins=ServiceAccount"},
	}})
	// The machines' clocks are slow, so the node controller would miss their heartbeats.
	cluster.Stop(controlplane.ControllerManager, controlplane.Scheduler)

	nodes := nodePair{newClusterNode(t, cluster, "node-holdfast", ours), newClusterNode(t, cluster, "node-upstream", theirs)}
	for _, n := range nodes {
		boot(t, n.m)
		n.dumpOnFailure("journalctl -n 60 -o cat -u kubelet -u containerd; dmesg | tail; exit")
	}
	for _, n := range nodes {
		n.sh("systemctl is-system-running --wait\n" + fmt.Sprintf(startKubelet, n.name))
	}
	return nodes
}

// newClusterNode prepares the machine of a node, and the namespace of its pods.
func newClusterNode(t *testing.T, cluster *controlplane.Test, name, kubelet string) *clusterNode {
	t.Helper()
	dir := t.TempDir()
	etc := filepath.Join(dir, "etc")
	testkit.Must(t, (&systemdhost.Host{Dir: dir}).InstallContainerd("/opt/runtime", shellImage, netip.MustParsePrefix("10.244.0.0/24")))
	testkit.WriteFile(t, etc+"/kubernetes/config.yaml", kubeletConfig)
	testkit.WriteFile(t, dir+"/shell.tar", shellArchive(t))
	cert, key, err := cluster.Serving("serving-"+name, "system:node:"+name, name)
	testkit.Must(t, err)

	port := int(netip.MustParseAddrPort(cluster.HostPort()).Port())
	kubeconfig, err := clientcmd.LoadFromFile(cluster.NodeKubeconfig(name))
	testkit.Must(t, err)
	for _, c := range kubeconfig.Clusters {
		c.Server, c.TLSServerName = "https://"+guest.HostAddress+":"+strconv.Itoa(port), "localhost"
	}
	testkit.Must(t, clientcmd.WriteToFile(*kubeconfig, etc+"/kubernetes/kubelet.conf"))

	m := newDebian(t, guest.DebianConfig{
		CPUs: 1, VirtualClock: true, HostPorts: []int{port},
		KernelArgs: []string{"systemd.mask=firewalld.service", "apparmor=0", "hugepages=2"},
		Files: map[string]string{
			"/etc": etc, "/etc/kubernetes/tls.crt": cert, "/etc/kubernetes/tls.key": key,
			"/opt/kubelet": kubelet, "/opt/runtime": testenv.RuntimeDir(t), "/opt/shell.tar": dir + "/shell.tar",
		},
	})
	n := &clusterNode{node: node{t: t, m: m}, name: name, admin: cluster.Admin(), names: map[string]string{}}
	_, err = n.admin.CoreV1().Namespaces().Create(t.Context(), &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
	testkit.Must(t, err)
	return n
}

func shellArchive(t *testing.T) string {
	t.Helper()
	files := hostimage.ProgramFiles(t, map[string]string{"/bin/busybox": hostimage.Program(t, "busybox")})
	for _, name := range []string{"sh", "sleep", "dd"} {
		files["/bin/"+name] = ociimage.File{Mode: fs.ModeSymlink | 0o777, Content: []byte("busybox")}
	}

	var archive bytes.Buffer
	_, err := ociimage.Build(&archive, ociimage.Image{
		Refs: []string{shellImage}, Files: files, Env: []string{"PATH=/bin"}, Entrypoint: []string{"sleep", "99999"},
	})
	testkit.Must(t, err)
	return archive.String()
}

func (n *clusterNode) sh(script string) string {
	n.t.Helper()
	return sh(n.t, n.m, script)
}

// get returns the body of one of the kubelet's endpoints.
func (n *clusterNode) get(path string) string {
	n.t.Helper()
	return n.sh("curl -fsS 127.0.0.1:10255" + path)
}

// create creates a pod from a spec in YAML. Each container runs the script, and then waits for SIGTERM.
func (n *clusterNode) create(name, script, spec string) {
	n.t.Helper()
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}}
	testkit.Must(n.t, yaml.UnmarshalStrict([]byte(strings.ReplaceAll(spec, "\t", " ")), &pod.Spec))
	pod.Spec.NodeName, pod.Spec.HostNetwork = n.name, true // CNI plugins are slow under emulation
	for i := range pod.Spec.Containers {
		c := &pod.Spec.Containers[i]
		c.Image, c.ImagePullPolicy = shellImage, v1.PullNever
		c.Command = []string{"sh", "-c", "trap 'exit 1' TERM; " + script + "; sleep 99999 & wait"}
	}

	_, err := n.admin.CoreV1().Pods(n.name).Create(n.t.Context(), pod, metav1.CreateOptions{})
	testkit.Must(n.t, err)
}

// resize patches the spec of a pod.
func (n *clusterNode) resize(name, spec string) {
	n.t.Helper()
	patch, err := yaml.YAMLToJSON([]byte("spec: " + spec))
	testkit.Must(n.t, err)
	_, err = n.admin.CoreV1().Pods(n.name).Patch(n.t.Context(), name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "resize")
	testkit.Must(n.t, err)
}

func (n *clusterNode) deletePodsExcept(name string) {
	n.t.Helper()
	others := metav1.ListOptions{FieldSelector: "metadata.name!=" + name}
	testkit.Must(n.t, n.admin.CoreV1().Pods(n.name).DeleteCollection(n.t.Context(), metav1.DeleteOptions{}, others))
}

// awaitSyncs waits until the kubelet has completed twice as many syncs as it has running pods.
func (n *clusterNode) awaitSyncs(pods int) {
	n.t.Helper()
	const count = `curl -fsS 127.0.0.1:10255/metrics | awk '/^kubelet_pod_worker_duration_seconds_count/ { n += $2 } END { exit n < %d }'`
	n.await(fmt.Sprintf(count, 2*pods), "")
}

// leaveMemory fills a tmpfs at /mnt, from a cgroup without a limit, until the node has only the given bytes available.
func (n *clusterNode) leaveMemory(available int64) {
	n.t.Helper()
	var summary statsapi.Summary
	testkit.Must(n.t, json.Unmarshal([]byte(n.get("/stats/summary")), &summary))
	n.sh(fmt.Sprintf("mount -t tmpfs -o noswap,size=100%% ballast /mnt; systemd-run --scope --slice=ballast fallocate --length=%d /mnt/ballast",
		int64(*summary.Node.Memory.AvailableBytes)-available))
}
