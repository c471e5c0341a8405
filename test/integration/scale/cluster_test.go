//go:build full

package scale

import (
	"context"
	"flag"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/test/harness/apimeter"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var bin = flag.String("bin", "../../../bin", "the directory of the programs to test")

const (
	image = "holdfast.local/demo:1"
	class = "disks"
	// waitTimeout only keeps a broken program from hanging the run.
	waitTimeout = 10 * time.Minute
)

func TestMain(m *testing.M) {
	disktest.Isolate()
	m.Run()
}

// A cluster is a control plane for which a test starts programs.
type cluster struct {
	*controlplane.Test
	t     testing.TB
	admin kubernetes.Interface
	// kubelet and metricsServer are the binaries to start.
	kubelet, metricsServer string
}

func startCluster(t testing.TB) *cluster {
	testenv.Need(t, "root")
	c := &cluster{
		t:             t,
		kubelet:       filepath.Join(*bin, "holdfast-kubelet"),
		metricsServer: filepath.Join(*bin, "holdfast-metrics-server"),
	}
	// A missing kubelet would otherwise be noticed only after waitTimeout, because a shell starts it.
	if _, err := os.Stat(c.kubelet); err != nil {
		t.Fatalf(`%v: run "make build"`, err)
	}
	c.Test = controlplane.Start(t, controlplane.Config{Arguments: map[controlplane.Component][]string{
		// The nodes must keep their pods through an outage of any length.
		controlplane.ControllerManager: {"--kube-api-qps=500", "--kube-api-burst=500", "--controllers=*,-node-lifecycle-controller"},
	}})
	c.admin = c.Admin()
	_, err := c.admin.StorageV1().StorageClasses().Create(t.Context(), &storagev1.StorageClass{
		ObjectMeta:  metav1.ObjectMeta{Name: class},
		Provisioner: "kubernetes.io/no-provisioner",
	}, metav1.CreateOptions{})
	testkit.Must(t, err)
	return c
}

// await polls slowly, because its checks list many objects.
func (c *cluster) await(what string, check func() error) {
	c.t.Helper()
	deadline := time.Now().Add(waitTimeout)
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			c.t.Fatalf("%s: not after %v: %v", what, waitTimeout, err)
		}
		time.Sleep(time.Second)
	}
}

// awaitWatches waits until the programs behind a meter have at least n open watches.
func (c *cluster) awaitWatches(meter *apimeter.Meter, n int) {
	c.t.Helper()
	c.await("the watches are open", func() error { return atLeast(meter.Watches(), n) })
}

func atLeast(got, want int) error {
	if got < want {
		return fmt.Errorf("%d of %d", got, want)
	}
	return nil
}

// each calls do for the numbers from first up to but excluding end, several at a time.
func (c *cluster) each(first, end int, do func(ctx context.Context, i int) error) {
	c.t.Helper()
	group, ctx := errgroup.WithContext(c.t.Context())
	group.SetLimit(8)
	for i := first; i < end; i++ {
		group.Go(func() error { return do(ctx, i) })
	}
	testkit.Must(c.t, group.Wait())
}

func size() v1.ResourceList { return v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")} }

// localPV returns a volume as the provisioner of a node labels it.
func localPV(name, node, path string) *v1.PersistentVolume {
	onNode := v1.NodeSelectorRequirement{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: []string{node}}
	return &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: localpv.NodeLabels(node)},
		Spec: v1.PersistentVolumeSpec{
			Capacity:               size(),
			AccessModes:            []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce},
			StorageClassName:       "elsewhere",
			PersistentVolumeSource: v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: path}},
			NodeAffinity: &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{
				NodeSelectorTerms: []v1.NodeSelectorTerm{{MatchExpressions: []v1.NodeSelectorRequirement{onNode}}},
			}},
		},
	}
}

// addForeignPVs creates volumes of nodes that run no program, 30 for each.
func (c *cluster) addForeignPVs(first, end int) {
	c.t.Helper()
	c.each(first, end, func(ctx context.Context, i int) error {
		pv := localPV(fmt.Sprint("foreign-", i), fmt.Sprint("foreign-", i/30), fmt.Sprint("/mnt/disks/", i))
		_, err := c.admin.CoreV1().PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
		return err
	})
}

// awaitOffers waits until the provisioners have created n volumes.
func (c *cluster) awaitOffers(n int) {
	c.t.Helper()
	c.await("the disks are offered", func() error {
		pvs, err := c.admin.CoreV1().PersistentVolumes().List(c.t.Context(), metav1.ListOptions{LabelSelector: "offered"})
		if err != nil {
			return err
		}
		return atLeast(len(pvs.Items), n)
	})
}

// metered returns a kubeconfig with the identity of another, whose requests the meter counts.
func (c *cluster) metered(meter *apimeter.Meter, kubeconfig string) string {
	c.t.Helper()
	config, err := c.Config(kubeconfig)
	testkit.Must(c.t, err)
	return meter.Kubeconfig(c.t, config)
}

// run starts a process that runs until the test ends, and returns its ID.
func (c *cluster) run(cmd *exec.Cmd) (pid int) {
	c.t.Helper()
	log, err := os.Create(filepath.Join(c.t.TempDir(), "log"))
	testkit.Must(c.t, err)
	defer log.Close()
	cmd.Stderr = log
	testkit.StartChild(c.t, cmd)
	c.t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test's context has killed it
		if text, _ := os.ReadFile(log.Name()); c.t.Failed() {
			c.t.Logf("%s:\n%s", cmd, text[max(0, len(text)-1000):])
		}
	})
	return cmd.Process.Pid
}

func (c *cluster) command(binary string, args ...string) *exec.Cmd {
	return exec.CommandContext(c.t.Context(), binary, args...)
}

const kubeletConfig = `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///%s
cgroupRoot: /%s
enableServer: false
healthzPort: 0
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
makeIPTablesUtilChains: false
evictionHard: {memory.available: 1Mi}
maxPods: 200
clusterDNS: [10.96.0.10]
imageGCHighThresholdPercent: 100
`

// inOwnMounts runs its arguments with empty directories in place of those that a kubelet writes to,
// and with copies of the sysctls that upstream's kubelet sets.
const inOwnMounts = `set -e
mount -t tmpfs log /var/log
mount -t tmpfs lib /var/lib
for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
	cat /proc/sys/$name >/var/lib/${name##*/}
	mount --bind /var/lib/${name##*/} /proc/sys/$name
done
mount --make-rshared /
exec "$@"`

// startKubelet starts the kubelet of a node, with a fake runtime.
func (c *cluster) startKubelet(meter *apimeter.Meter, node string) (pid int) {
	c.t.Helper()
	dir := c.t.TempDir()
	socket := filepath.Join(dir, "cri")
	runtime := crifake.Start(c.t)
	runtime.AddImage(image)
	runtime.Listen(c.t, socket)

	cgroup := fmt.Sprintf("holdfast-scale-%d-%s", os.Getpid(), node)
	createCgroup(c.t, cgroup)
	c.t.Cleanup(func() { removeCgroup(c.t, cgroup) })
	config := filepath.Join(dir, "config.yaml")
	testkit.Must(c.t, os.WriteFile(config, fmt.Appendf(nil, kubeletConfig, socket[1:], cgroup), 0o600))

	kubelet := c.command(c.kubelet, "--config", config, "--hostname-override", node, "--kubeconfig", c.metered(meter, c.NodeKubeconfig(node)))
	return c.run(exec.CommandContext(c.t.Context(), "unshare", slices.Concat([]string{"--mount", "sh", "-c", inOwnMounts, "sh"}, kubelet.Args)...))
}

// createCgroup creates a top-level cgroup in every hierarchy, as upstream requires of its cgroup root.
func createCgroup(t testing.TB, name string) {
	hierarchies, err := filepath.Glob("/sys/fs/cgroup/*/tasks")
	testkit.Must(t, err)
	if len(hierarchies) == 0 { // cgroup v2
		hierarchies = []string{"/sys/fs/cgroup/cgroup.procs"}
	}
	for _, file := range hierarchies {
		testkit.Must(t, os.MkdirAll(filepath.Join(filepath.Dir(file), name), 0o755))
	}
}

// removeCgroup removes a top-level cgroup and its children from every hierarchy.
func removeCgroup(t testing.TB, name string) {
	roots, err := filepath.Glob("/sys/fs/cgroup/*/" + name)
	testkit.Must(t, err)
	for _, root := range append(roots, "/sys/fs/cgroup/"+name) {
		var dirs []string
		_ = filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error { // root may not exist
			if err == nil && entry.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		})
		for _, dir := range slices.Backward(dirs) {
			testkit.Must(t, os.Remove(dir))
		}
	}
}

// startProvisioner starts the provisioner of a node. It offers the mount points in dir.
func (c *cluster) startProvisioner(meter *apimeter.Meter, node, dir string) (pid int) {
	c.t.Helper()
	config := c.t.TempDir()
	testkit.Must(c.t, os.WriteFile(config+"/storageClassMap", fmt.Appendf(nil, "%s: {hostDir: %q, mountDir: %[2]q}", class, dir), 0o600))
	testkit.Must(c.t, os.WriteFile(config+"/labelsForPV", []byte("offered: "+node), 0o600))
	cmd := c.command(filepath.Join(*bin, "holdfast-provisioner"), "--kubeconfig", c.metered(meter, c.Kubeconfig()), "--config-dir", config,
		"--state-dir", c.t.TempDir(), "--kubelet-pods-dir", c.t.TempDir(), "--listen-address=", "--control-socket=")
	cmd.Env = append(os.Environ(), "MY_NODE_NAME="+node)
	return c.run(cmd)
}

func (c *cluster) startNodeCleanup(meter *apimeter.Meter) (pid int) {
	c.t.Helper()
	return c.run(c.command(filepath.Join(*bin, "holdfast-node-cleanup"), "--kubeconfig", c.metered(meter, c.Kubeconfig()),
		"--storageclass-names", class, "--listen-address="))
}

func (c *cluster) startMetricsServer(meter *apimeter.Meter) (pid int) {
	c.t.Helper()
	// The address is a dedicated one, so that no outgoing connection takes the port in the meantime.
	probe, err := new(net.ListenConfig).Listen(c.t.Context(), "tcp", "127.0.0.2:0")
	testkit.Must(c.t, err)
	port := probe.Addr().(*net.TCPAddr).Port
	testkit.Must(c.t, probe.Close())
	kubeconfig := c.metered(meter, c.Kubeconfig())
	return c.run(c.command(c.metricsServer,
		"--kubeconfig", kubeconfig, "--authentication-kubeconfig", kubeconfig, "--authorization-kubeconfig", kubeconfig,
		"--bind-address=127.0.0.2", "--secure-port", strconv.Itoa(port), "--cert-dir", c.t.TempDir(), "--node-selector=scraped"))
}

// awaitLeases waits until n nodes have renewed their Lease after a point in time.
func (c *cluster) awaitLeases(n int, after time.Time) {
	c.t.Helper()
	c.await("the nodes renew their Leases", func() error {
		leases, err := c.admin.CoordinationV1().Leases(v1.NamespaceNodeLease).List(c.t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		renewed := 0
		for _, lease := range leases.Items {
			if lease.Spec.RenewTime.After(after) {
				renewed++
			}
		}
		return atLeast(renewed, n)
	})
}
