// Package kubeadm provides a cluster of Holdfast kubelets that the real kubeadm sets up.
//
// Each node is a host of package systemdhost with its own containerd, in which holdfast-kubelet
// runs under the unit that Holdfast ships. The control plane runs as static pods, and kube-proxy and
// CoreDNS as kubeadm's add-ons. Their images are built from the binaries in bin/tools, so no
// registry is needed. The nodes share a bridge, and route to each other's pods.
//
// A caller adds nodes one at a time, and can use a node as a plain host before it calls Init or
// Join. The package requires root. A Cluster is not safe for concurrent use.
package kubeadm

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
)

// waitTimeout bounds each wait for the cluster. It is not a performance assertion.
const waitTimeout = 5 * time.Minute

// Config configures a Cluster.
type Config struct {
	// Dir is an existing directory, outside /var/lib and /var/log, for the cluster's files.
	Dir string
	// Checkout is the absolute path of the repository, with the binaries built in bin.
	Checkout string
	// Kubernetes is the minor version of kubeadm, the control plane and kube-proxy, such as "1.38".
	// Default: the version that Holdfast is built from.
	Kubernetes string
	// Images are imported into every node, after the cluster's own images and the demo image.
	Images []ociimage.Image
	// Registries configures the nodes' registry mirrors. Default: none.
	Registries registries.Config
	// NetNS is the path of a private network namespace that becomes the nodes' gateway, and from
	// which they can be reached. Default: a new one.
	NetNS string
	// Resolver is the address of the nodes' DNS server. Default: the gateway, which has none.
	Resolver string
	// APIServerArgs and ControllerManagerArgs are further flags, by name. The API server can read the
	// first node's /etc/kubernetes/pki.
	APIServerArgs, ControllerManagerArgs map[string]string
}

func (c Config) bin(name ...string) string {
	return filepath.Join(c.Checkout, "bin", filepath.Join(name...))
}

// kubernetes returns the path of a program of Config.Kubernetes.
func (c Config) kubernetes(name string) string {
	if c.Kubernetes == "" {
		return c.bin("tools", name)
	}
	return c.bin("tools", "kubernetes-"+c.Kubernetes, name)
}

// A Cluster is a network of nodes.
type Cluster struct {
	config   Config
	version  string // of kubeadm, such as v1.38.0
	network  *network
	archives []string // the images of every node
	nodes    []*Node
	first    *Node // the control plane node; nil before Init
}

// New builds the images and the network of a cluster without nodes. The caller must close it.
func New(ctx context.Context, config Config) (*Cluster, error) {
	out, err := exec.CommandContext(ctx, config.kubernetes("kubeadm"), "version", "--output=short").Output()
	if err != nil {
		return nil, fmt.Errorf("get kubeadm's version: %w", err)
	}
	version := strings.TrimSpace(string(out))
	archives, err := writeImages(ctx, config, version)
	if err != nil {
		return nil, fmt.Errorf("build the cluster's images: %w", err)
	}
	network, err := newNetwork(ctx, config.NetNS)
	if err != nil {
		return nil, fmt.Errorf("create the cluster's network: %w", err)
	}
	return &Cluster{config: config, version: version, network: network, archives: archives}, nil
}

// Close kills the nodes and removes the network. The caller removes Config.Dir.
func (c *Cluster) Close(ctx context.Context) error {
	var errs []error
	for _, n := range c.nodes {
		errs = append(errs, n.host.CutPower(ctx))
	}
	return errors.Join(append(errs, c.network.close())...)
}

// SaveLogs copies the log of each kubelet that has started to NAME.log in dir.
func (c *Cluster) SaveLogs(dir string) error {
	var errs []error
	for _, n := range c.nodes {
		log, err := os.ReadFile(filepath.Join(n.host.Dir, "var/log/holdfast-kubelet.log"))
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, n.Name+".log"), log, 0o644)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// initConfig departs from kubeadm's defaults where a test host requires it. Such a host may stall
// for longer than a lease lasts, have cgroup v1, a nearly full disk and no systemd-resolved, and
// its conntrack limit is not the cluster's to set. The kubelets get serving certificates from the
// cluster, so that the metrics server can verify them.
const initConfig = `apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration: {taints: []}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: %s
networking: {podSubnet: ` + podSubnet + `}
etcd: {local: {extraArgs: [{name: unsafe-no-fsync, value: "true"}]}}
apiServer: {extraArgs: [%s]}
controllerManager: {extraArgs: [%s{name: leader-elect, value: "false"}]}
scheduler: {extraArgs: [{name: leader-elect, value: "false"}]}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
failCgroupV1: false
resolvConf: /etc/resolv.conf
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
serverTLSBootstrap: true
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
conntrack: {maxPerCore: 0}
`

// extraArgs returns the items of a YAML flow sequence, each with its comma.
func extraArgs(args map[string]string) string {
	var items strings.Builder
	for _, name := range slices.Sorted(maps.Keys(args)) {
		fmt.Fprintf(&items, "{name: %s, value: %q}, ", name, args[name])
	}
	return items.String()
}

// Init runs "kubeadm init" on a node, which also accepts ordinary pods. It returns when the node,
// kube-proxy and CoreDNS are ready.
func (c *Cluster) Init(ctx context.Context, n *Node) error {
	const file = "/etc/kubeadm.yaml"
	config := fmt.Appendf(nil, initConfig, c.version, extraArgs(c.config.APIServerArgs), extraArgs(c.config.ControllerManagerArgs))
	if err := os.WriteFile(n.Path(file), config, 0o644); err != nil {
		return err
	}
	if err := n.kubeadm(ctx, "kubeadm init --config "+file); err != nil {
		return err
	}
	if _, err := n.Run(ctx, "cp", "/etc/kubernetes/admin.conf", c.Kubeconfig()); err != nil {
		return err
	}
	c.first = n
	if err := c.awaitNode(ctx, n); err != nil {
		return err
	}
	return c.awaitRollout(ctx, "kube-system", "deployment/coredns")
}

// Join runs "kubeadm join" on a node, after Init. It returns when the node and its kube-proxy are
// ready.
func (c *Cluster) Join(ctx context.Context, n *Node) error {
	join, err := c.first.Shell(ctx, "kubeadm token create --print-join-command | grep '^kubeadm join'")
	if err != nil {
		return err
	}
	if err := n.kubeadm(ctx, join); err != nil {
		return err
	}
	return c.awaitNode(ctx, n)
}

// InstallAddons applies the metrics server and the provisioner from deploy/kustomize, after Init,
// and waits until they are ready. The provisioner offers the mounts in a node's /mnt/disks in the
// class local-disks. The images are those of "make images".
func (c *Cluster) InstallAddons(ctx context.Context) error {
	for _, name := range []string{"metrics-server", "local-volume-provisioner"} {
		archive := c.config.bin("images", name+".tar")
		c.archives = append(c.archives, archive)
		for _, n := range c.nodes {
			if err := n.Import(ctx, archive); err != nil {
				return err
			}
		}
	}
	for _, name := range []string{"metrics-server", "provisioner"} {
		if _, err := c.Kubectl(ctx, "apply", "--kustomize", filepath.Join(c.config.Checkout, "deploy", "kustomize", name)); err != nil {
			return err
		}
	}
	if err := c.awaitRollout(ctx, "default", "daemonset/local-static-provisioner"); err != nil {
		return err
	}
	_, err := c.Await(ctx, "get", "--raw", "/apis/metrics.k8s.io/v1beta1/nodes/"+c.first.Name)
	return err
}

// Kubeconfig returns the path of the administrator's kubeconfig, which Init writes. It works in
// every node and in Config.NetNS.
func (c *Cluster) Kubeconfig() string { return filepath.Join(c.config.Dir, "admin.conf") }

// Kubectl runs kubectl as the administrator, after Init, and returns its output.
func (c *Cluster) Kubectl(ctx context.Context, args ...string) (string, error) {
	return c.first.Run(ctx, append([]string{"kubectl", "--kubeconfig", c.Kubeconfig()}, args...)...)
}

// Await repeats Kubectl until it succeeds and prints something, and returns that output.
func (c *Cluster) Await(ctx context.Context, args ...string) (out string, err error) {
	err = poll(ctx, "kubectl "+strings.Join(args, " "), func() (err error) {
		if out, err = c.Kubectl(ctx, args...); err == nil && out == "" {
			return errors.New("no output")
		}
		return err
	})
	return out, err
}

// poll calls attempt until it succeeds, for at most waitTimeout.
func poll(ctx context.Context, what string, attempt func() error) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for {
		err := attempt()
		if err == nil {
			return nil
		}
		if !retry.Sleep(ctx, time.Second) {
			return fmt.Errorf("wait for %s: %w", what, errors.Join(ctx.Err(), err))
		}
	}
}

// awaitNode waits until a new node serves pods.
func (c *Cluster) awaitNode(ctx context.Context, n *Node) error {
	// "kubeadm init" restarts the kubelet, which may then send a second request.
	if err := poll(ctx, "the serving certificate of "+n.Name, func() error { return c.approveCertificate(ctx, n) }); err != nil {
		return err
	}
	if _, err := c.Await(ctx, "wait", "--for=condition=Ready", "node/"+n.Name); err != nil {
		return err
	}
	_, err := c.Await(ctx, "wait", "--for=condition=Ready", "pods",
		"--namespace=kube-system", "--selector=k8s-app=kube-proxy", "--field-selector=spec.nodeName="+n.Name)
	return err
}

// approveCertificate approves a node's requests for a serving certificate. It returns an error
// unless the kubelet serves with one.
func (c *Cluster) approveCertificate(ctx context.Context, n *Node) error {
	requests, err := c.Kubectl(ctx, "get", "csr", "--field-selector=spec.signerName=kubernetes.io/kubelet-serving",
		`--output=jsonpath={.items[?(@.spec.username=="system:node:`+n.Name+`")].metadata.name}`)
	if err != nil {
		return err
	}
	if requests == "" {
		return errors.New("the kubelet has not requested a certificate")
	}
	if _, err := c.Kubectl(ctx, append([]string{"certificate", "approve"}, strings.Fields(requests)...)...); err != nil {
		return err
	}
	_, err = c.Kubectl(ctx, "get", "--raw", "/api/v1/nodes/"+n.Name+"/proxy/healthz")
	return err
}

func (c *Cluster) awaitRollout(ctx context.Context, namespace, object string) error {
	_, err := c.Kubectl(ctx, "rollout", "status", "--namespace", namespace, object, "--timeout", waitTimeout.String())
	return err
}
