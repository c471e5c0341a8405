//go:build full

package differential

import (
	"context"
	_ "embed"
	"encoding/json"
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

// A podHost is a node that runs scenarios, in a namespace with the node's name. Its methods are safe for concurrent use.
type podHost struct {
	*joined.Node
	kubelet string // for messages

	mu      sync.Mutex // guards the fields below
	summary stats.Summary
	scraped time.Time
}

// startPair starts one control plane with a node of each kubelet.
func startPair(t *testing.T) (theirs, ours *podHost) {
	t.Helper()
	testenv.Need(t, upstreamKubelet, "unshare", "busybox")
	configuration := sharedConfiguration + writeResolvConf(t)
	ours = &podHost{kubelet: "Holdfast", Node: joined.Start(t, joined.Config{Name: "node-h", Options: joined.Options{Configuration: configuration}})}
	theirs = &podHost{kubelet: "upstream", Node: joined.Start(t, joined.Config{Name: "node-u", Beside: ours.Node})}
	startUpstream(t, theirs.Node, func(cfg *v1beta1.KubeletConfiguration) {
		testkit.Must(t, yaml.UnmarshalStrict([]byte(configuration), cfg))
	})

	for _, h := range []*podHost{theirs, ours} {
		importWorkload(t, h.Node)
		core := h.Admin.CoreV1()
		_, err := core.Namespaces().Create(t.Context(), &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: h.Name}}, metav1.CreateOptions{})
		testkit.Must(t, err)
		testkit.Eventually(t, "the namespace has its service account", func() error {
			_, err := core.ServiceAccounts(h.Name).Get(t.Context(), "default", metav1.GetOptions{})
			return err
		})
	}
	return theirs, ours
}

// importWorkload imports the variants of the workload's image.
func importWorkload(t *testing.T, n *joined.Node) {
	t.Helper()
	files := busyboxFiles(t, "sh", "cat", "dd", "grep", "httpd", "seq", "sleep", "test")
	files["/bin/workload"] = ociimage.File{Mode: 0o755, Content: workloadScript}
	files["/etc/passwd"] = ociimage.File{Mode: 0o644, Content: []byte("root:x:0:0::/:/bin/sh\napp:x:1000:1000::/tmp:/bin/sh\n")}
	files["/etc/group"] = ociimage.File{Mode: 0o644, Content: []byte("root:x:0:\napp:x:1000:\nextra:x:50:app\n")}
	files["/tmp"] = ociimage.File{Mode: fs.ModeDir | 0o777}

	for tag, image := range map[string]ociimage.Image{
		"1": {}, "2": {Env: []string{"VERSION=2"}}, "uid": {User: "1234:2345"}, "named": {User: "app"}, "signal": {StopSignal: "SIGUSR2"},
	} {
		image.Refs = []string{workloadImage + tag}
		image.Files = files
		image.Entrypoint = []string{"workload"}
		image.Env = append(image.Env, "PATH=/bin")
		importImage(t, n.Instance, image)
	}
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
