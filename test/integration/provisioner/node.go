package provisionertest

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/provisioner"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A Node is a Node object with a StorageClass, a discovery directory and a configuration. Errors
// fail its test. It is not safe for concurrent use.
type Node struct {
	// Provisioner and Metrics are those of the last Start.
	*provisioner.Provisioner
	Metrics *prometheus.Registry

	Cluster *Cluster
	Object  *v1.Node
	Class   string
	// Dir is the discovery directory. PVs call it HostDir, which does not exist.
	Dir, HostDir string

	// Config, Kubeconfig and Intercept may be changed before Start.
	Config     provisioner.Config
	Kubeconfig string
	// Intercept sees the provisioner's requests, from many goroutines.
	Intercept func(r *http.Request, next http.RoundTripper) (*http.Response, error)

	t    testing.TB
	stop func()
}

// NewNode creates a node whose provisioner is not started yet. Its hostname label differs from its
// name. edit may change the object before it is created.
func (c *Cluster) NewNode(t testing.TB, edit ...func(*v1.Node)) *Node {
	t.Helper()
	id := fmt.Sprint(c.names.Add(1))
	n := &Node{Cluster: c, Class: "class-" + id, Dir: t.TempDir(), HostDir: "/mnt/disks-" + id, Kubeconfig: c.HoldfastKubeconfig, t: t}
	node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node-" + id, Labels: map[string]string{v1.LabelHostname: "host-" + id}}}
	for _, e := range edit {
		e(node)
	}
	var err error
	n.Object, err = c.Client.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{})
	testkit.Must(t, err)
	n.Config = provisioner.Config{
		NodeName: node.Name, ConfigDir: t.TempDir(), ConfigSyncPeriod: 50 * time.Millisecond, DiscoveryPeriod: 200 * time.Millisecond,
		PodsDir: filepath.Join(t.TempDir(), "missing"), Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
	}
	n.AddStorageClass(n.Class)
	n.SetClass()
	return n
}

// AddStorageClass creates a StorageClass.
func (n *Node) AddStorageClass(name string, edit ...func(*storagev1.StorageClass)) {
	n.t.Helper()
	sc := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: "kubernetes.io/no-provisioner"}
	for _, e := range edit {
		e(sc)
	}
	_, err := n.Cluster.Client.StorageV1().StorageClasses().Create(n.t.Context(), sc, metav1.CreateOptions{})
	testkit.Must(n.t, err)
}

// Set writes a key of the configuration.
func (n *Node) Set(key, value string) {
	n.t.Helper()
	testkit.Must(n.t, atomicfile.Write(filepath.Join(n.Config.ConfigDir, key), []byte(value), 0o644))
}

// SetClass configures the node's one class with more fields, such as "volumeMode: Block".
func (n *Node) SetClass(fields ...string) {
	n.t.Helper()
	n.Set("storageClassMap", n.ClassYAML(n.Class, fields...))
}

// ClassYAML returns an entry of storageClassMap for the node's directory.
func (n *Node) ClassYAML(name string, fields ...string) string {
	return strings.Join(append([]string{name + ":", "hostDir: " + n.HostDir, "mountDir: " + n.Dir}, fields...), "\n  ") + "\n"
}

// Path returns the path of an entry in the discovery directory.
func (n *Node) Path(entry string) string { return filepath.Join(n.Dir, entry) }

// HostPath returns the path that the PV of an entry has.
func (n *Node) HostPath(entry string) string { return filepath.Join(n.HostDir, entry) }

// Link creates or re-points an entry that leads to a device. The link is removed before the device,
// whose name another test may then reuse.
func (n *Node) Link(device, entry string) {
	n.t.Helper()
	disktest.Link(n.t, device, n.Path(entry))
	n.t.Cleanup(func() { _ = os.Remove(n.Path(entry)) }) // unless the test did
}

// Start runs a provisioner in this process until Stop, or the end of the test.
func (n *Node) Start() {
	n.t.Helper()
	rest, err := n.Cluster.Config(n.Kubeconfig)
	testkit.Must(n.t, err)
	rest.QPS = -1
	if intercept := n.Intercept; intercept != nil {
		rest.Wrap(func(next http.RoundTripper) http.RoundTripper {
			return roundTripper(func(r *http.Request) (*http.Response, error) { return intercept(r, next) })
		})
	}
	n.Metrics = prometheus.NewRegistry()
	n.Config.Client, n.Config.Registerer = kubernetes.NewForConfigOrDie(rest), n.Metrics
	n.Provisioner, err = provisioner.New(n.Config)
	testkit.Must(n.t, err)
	n.stop = testkit.Run(n.t, n.Run)
}

// Stop returns when the provisioner has ended.
func (n *Node) Stop() { n.stop() }

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// Await waits until ok reports true, and prints the provisioner's entries if it never does.
func (n *Node) Await(what string, ok func() bool) {
	n.t.Helper()
	testkit.Eventually(n.t, what, func() error {
		switch {
		case ok():
			return nil
		case n.Provisioner == nil:
			return errors.New("the provisioner was not started")
		}
		return fmt.Errorf("entries: %+v", n.Entries())
	})
}
