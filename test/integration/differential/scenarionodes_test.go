//go:build full

package differential

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubelet/config/v1beta1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

// workloadImage lacks its tag; see importWorkload.
const workloadImage = "holdfast.local/workload:"

//go:embed testdata/workload.sh
var workloadScript []byte

// sharedConfiguration applies to both kubelets. It shortens the periods that a scenario waits for, and makes the host's
// free space irrelevant.
const sharedConfiguration = `
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
syncFrequency: 10s
volumeStatsAggPeriod: 5s
crashLoopBackOff: {maxContainerRestartPeriod: 2s}
evictionHard: {memory.available: 100Mi, nodefs.available: 0%, nodefs.inodesFree: 0%, imagefs.available: 0%, imagefs.inodesFree: 0%}
resolvConf: `

// A podHost is a node that runs scenarios, in a namespace with the node's name. It runs either kubelet on the same
// directories and runtime. Only the test's goroutine starts and stops a kubelet, while the scenarios wait; the other
// methods are safe for concurrent use.
type podHost struct {
	*joined.Node
	upstream     *upstream
	runsHoldfast bool

	mu      sync.Mutex // guards the fields below
	summary stats.Summary
	scraped time.Time
}

// A pair is two nodes, of which one runs upstream's kubelet and the other Holdfast's.
type pair [2]*podHost

// startPair starts a control plane with a pair of nodes.
func startPair(t *testing.T) pair {
	t.Helper()
	testenv.Need(t, upstreamKubelet, "unshare", "findmnt", "busybox")
	configuration := sharedConfiguration + writeResolvConf(t)
	options := joined.Options{Configuration: configuration}
	// However long a restart takes, the control plane must not mark the node's pods as unready.
	first := joined.Start(t, joined.Config{Name: "node-a", Options: options, ControllerManager: []string{"--node-monitor-grace-period=1h"}})
	second := joined.Start(t, joined.Config{Name: "node-b", Options: options, Beside: first})

	nodes := pair{{Node: first}, {Node: second, runsHoldfast: true}}
	for _, h := range nodes {
		h.upstream = newUpstream(t, h.Node, func(cfg *v1beta1.KubeletConfiguration) {
			testkit.Must(t, yaml.UnmarshalStrict([]byte(configuration), cfg))
		})
		h.startKubelet()
		for tag, image := range workloadVariants {
			importWorkload(t, h.Node, tag, image)
		}
		_, err := h.Admin.CoreV1().Namespaces().Create(t.Context(), &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: h.Name}}, metav1.CreateOptions{})
		testkit.Must(t, err)
	}
	for _, h := range nodes {
		awaitReady(h.Node)
		testkit.Eventually(t, "the namespace has its service account", func() error {
			_, err := h.Admin.CoreV1().ServiceAccounts(h.Name).Get(t.Context(), "default", metav1.GetOptions{})
			return err
		})
	}
	return nodes
}

// kubelet names the node's current kubelet in messages.
func (h *podHost) kubelet() string {
	if h.runsHoldfast {
		return "Holdfast"
	}
	return "upstream"
}

func (h *podHost) startKubelet() {
	if h.runsHoldfast {
		h.StartAgent()
	} else {
		h.upstream.start()
	}
}

// An outage is a time without a kubelet, or without the control plane. It affects all pods of a node.
type outage string

const (
	kubeletRestart outage = "restart the kubelet"
	nodeReboot     outage = "reboot the node" // by a power cut
	kubeletSwitch  outage = "switch to the other kubelet"
	etcdSnapshot   outage = "take a snapshot of etcd"
	etcdRestore    outage = "restore that snapshot"
)

// isOfEtcd reports whether the kubelets keep running.
func (o outage) isOfEtcd() bool { return o == etcdSnapshot || o == etcdRestore }

// begin stops the kubelet, and in a reboot everything else.
func (h *podHost) begin(o outage) {
	if h.runsHoldfast {
		h.StopAgent()
	} else {
		h.upstream.stop()
	}
	if o == nodeReboot {
		h.Reboot()
		h.upstream.prepareHost()
		h.StartRuntime()
	}
}

// end starts a kubelet.
func (h *podHost) end(o outage) {
	if o == kubeletSwitch {
		h.runsHoldfast = !h.runsHoldfast
	}
	h.mu.Lock()
	h.scraped = time.Time{} // that Summary is the previous kubelet's
	h.mu.Unlock()
	h.startKubelet()
}

// workloadVariants are the images that all scenarios share, by their tags.
var workloadVariants = map[string]ociimage.Image{
	"1": {}, "2": {Env: []string{"VERSION=2"}}, "uid": {User: "1234:2345"}, "named": {User: "app"}, "signal": {StopSignal: "SIGUSR2"},
}

// importWorkload imports a variant of the workload's image.
func importWorkload(t *testing.T, n *joined.Node, tag string, image ociimage.Image) {
	t.Helper()
	files := busyboxFiles(t, "sh", "cat", "grep", "httpd", "seq", "sleep", "test")
	files["/bin/workload"] = ociimage.File{Mode: 0o755, Content: workloadScript}
	files["/etc/passwd"] = ociimage.File{Mode: 0o644, Content: []byte("root:x:0:0::/:/bin/sh\napp:x:1000:1000::/tmp:/bin/sh\n")}
	files["/etc/group"] = ociimage.File{Mode: 0o644, Content: []byte("root:x:0:\napp:x:1000:\nextra:x:50:app\n")}
	files["/tmp"] = ociimage.File{Mode: fs.ModeDir | 0o777}

	image.Refs = []string{workloadImage + tag}
	image.Files = files
	image.Entrypoint = []string{"workload"}
	image.Env = append([]string{"PATH=/bin"}, image.Env...)
	importImage(t, n.Instance, image)
}

// removeImage removes an image with all its names, as a kubelet's garbage collection does.
func (h *podHost) removeImage(ctx context.Context, ref string) error {
	conn, err := cri.Dial("unix://" + h.Instance.Run("containerd.sock"))
	if err != nil {
		return err
	}
	return errors.Join(cri.New(conn, cri.Config{}).RemoveImage(ctx, ref), conn.Close())
}

// summaryAge is how long the scenarios share one Summary.
const summaryAge = 3 * time.Second

// podStats returns a pod's part of the Summary, or nil.
func (h *podHost) podStats(ctx context.Context, name string) (*stats.PodStats, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.scraped) > summaryAge {
		body, err := h.Admin.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes", h.Name, "proxy/stats/summary").DoRaw(ctx)
		if err != nil {
			return nil, fmt.Errorf("get the Summary: %w", err)
		}
		h.summary = stats.Summary{}
		if err := json.Unmarshal(body, &h.summary); err != nil {
			return nil, fmt.Errorf("parse the Summary: %w", err)
		}
		h.scraped = time.Now()
	}
	for _, pod := range h.summary.Pods {
		if pod.PodRef.Name == name {
			return &pod, nil
		}
	}
	return nil, nil // the pod has no stats
}

// A process is the first process of a container or a sandbox. The zero value is not alive.
type process struct {
	pid     int
	sandbox string // the ID
}

// process finds a process through the runtime's bundle. id may have the prefix that it has in a pod's status.
func (h *podHost) process(id string) process {
	bundle := h.Instance.Run("containerd", "io.containerd.runtime.v2.task", "k8s.io", strings.TrimPrefix(id, "containerd://"))
	var spec struct{ Annotations map[string]string }
	pid, err := strconv.Atoi(readText(filepath.Join(bundle, "init.pid")))
	if err != nil || json.Unmarshal([]byte(readText(filepath.Join(bundle, "config.json"))), &spec) != nil {
		return process{}
	}
	return process{pid, spec.Annotations["io.kubernetes.cri.sandbox-id"]}
}

// path returns a path below the process's directory in /proc.
func (p process) path(name string) string { return fmt.Sprintf("/proc/%d/%s", p.pid, name) }

// isAlive is false for a zombie too, which has no root directory.
func (p process) isAlive() bool { return exists(p.path("root/.")) }

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// readText returns "" if the file cannot be read, as when its process has just exited.
func readText(path string) string {
	data, _ := os.ReadFile(path)
	return string(data)
}
