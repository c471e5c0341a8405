package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
)

const (
	pauseImage, pauseArchive = "upstream.local/pause:1", "pause.tar"
	podSubnet                = "10.244.0.0/24"
	metricsPort              = 4443
)

// These files are independent of Holdfast's own, and hold only what differs from the defaults.
const (
	// Without CAP_SYS_RESOURCE, a negative oom_score_adj would fail every pod.
	containerdConfig = `version = 4
imports = []
[plugins.'io.containerd.cri.v1.images'.pinned_images]
sandbox = %q
[plugins.'io.containerd.cri.v1.runtime']
restrict_oom_score_adj = true
%s
[plugins.'io.containerd.cri.v1.runtime'.cni]
bin_dirs = [%q]
conf_dir = '/var/lib/cni/net.d'
`
	// containerd's stats collector cannot be disabled, so it gets a period of a year.
	collectorOff = `stats_collect_period = '8760h'`
	cniConfig    = `{"cniVersion": "1.0.0", "name": "pods", "plugins": [
	{"type": "bridge", "bridge": "cni0", "isGateway": true,
	 "ipam": {"type": "host-local", "ranges": [[{"subnet": %q}]], "routes": [{"dst": "0.0.0.0/0"}]}},
	{"type": "portmap", "capabilities": {"portMappings": true}}]}
`
	// Swap, cgroup v1 and a full disk would each stop the kubelet or its pods. No pod queries DNS, but without
	// clusterDNS each would get a warning event, which no real cluster pays for.
	kubeletConfig = `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: /var/lib/kubernetes/pki/ca.crt}}
clusterDNS: [10.0.0.10]
maxPods: %d
failSwapOn: false
failCgroupV1: false
evictionHard: {memory.available: 100Mi, nodefs.available: 100Mi}
imageGCHighThresholdPercent: 100
volumePluginDir: /var/lib/kubelet/volume-plugins
`
	// With this alpha feature, the kubelet follows the runtime's events, as Holdfast's does.
	eventedPLEG       = "featureGates: {EventedPLEG: true}\n"
	metricsAPIService = `{"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
	"metadata": {"name": "v1beta1.metrics.k8s.io"},
	"spec": {"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100,
		"insecureSkipTLSVerify": true, "service": {"namespace": "kube-system", "name": "metrics-server"}}}`
)

// upstream is a single-node cluster of upstream's components, which run as processes, not as pods.
type upstream struct {
	cluster
	dir string // of the binaries
}

func newUpstream(ctx context.Context, j job) (*upstream, error) {
	u := &upstream{dir: j.Upstream}
	pause, err := os.ReadFile(u.binary("pause"))
	if err != nil {
		return nil, err
	}
	var archive bytes.Buffer
	if _, err := ociimage.Build(&archive, ociimage.Image{
		Refs: []string{pauseImage}, Entrypoint: []string{"/pause"}, User: "65535:65535",
		Files: map[string]ociimage.File{"/pause": {Mode: 0o755, Content: pause}},
	}); err != nil {
		return nil, err
	}
	return u, errors.Join(
		// containerd finds the shim in PATH, and the shim finds runc.
		os.Setenv("PATH", u.dir+":"+os.Getenv("PATH")),
		exportDemo(ctx, j.Holdfast),
		os.WriteFile(pauseArchive, archive.Bytes(), 0o600),
		os.WriteFile("containerd.toml", u.runtimeConfig(j.Contender), 0o600),
		os.WriteFile("kubelet.yaml", kubeletSettings(j), 0o600),
		os.MkdirAll("/var/lib/cni/net.d", 0o755),
		os.WriteFile("/var/lib/cni/net.d/10-pods.conflist", fmt.Appendf(nil, cniConfig, podSubnet), 0o600),
	)
}

func (u *upstream) binary(name string) string { return filepath.Join(u.dir, name) }

// runtimeConfig returns containerd's configuration for a contender.
func (u *upstream) runtimeConfig(contender string) []byte {
	var collector string
	if contender == noCollector {
		collector = collectorOff
	}
	return fmt.Appendf(nil, containerdConfig, pauseImage, collector, u.binary("cni"))
}

// kubeletSettings returns the kubelet's configuration for a job.
func kubeletSettings(j job) []byte {
	config := fmt.Appendf(nil, kubeletConfig, j.Method.maxPods())
	if j.Phase == phaseExits {
		config = append(config, eventedPLEG...)
	}
	return config
}

// start starts each component as soon as its dependencies are ready.
func (u *upstream) start(ctx context.Context, fail context.CancelCauseFunc) error {
	var runtime errgroup.Group
	runtime.Go(func() error { return u.startContainerd(ctx, fail) })
	plane, err := u.startControlPlane(ctx, fail)
	if err := errors.Join(err, runtime.Wait()); err != nil {
		return err
	}
	node, errNode := plane.Client("kubelet", "system:node:"+hostName, user.NodesGroup)
	proxy, errProxy := plane.Client("kube-proxy", user.KubeProxy)
	if err := errors.Join(errNode, errProxy); err != nil {
		return err
	}
	admin := plane.Kubeconfig()
	if err := errors.Join(
		startDaemon(ctx, fail, u.binary("kubelet"), "--config=kubelet.yaml", "--kubeconfig="+node),
		// The size of the conntrack table is not namespaced.
		startDaemon(ctx, fail, u.binary("kube-proxy"), "--kubeconfig="+proxy, "--cluster-cidr="+podSubnet, "--conntrack-max-per-core=0"),
		startDaemon(ctx, fail, u.binary("metrics-server"), "--kubeconfig="+admin, "--authentication-kubeconfig="+admin,
			"--authorization-kubeconfig="+admin, fmt.Sprint("--secure-port=", metricsPort), "--kubelet-insecure-tls"),
		u.awaitReady(ctx),
	); err != nil {
		return err
	}
	return u.registerMetricsAPI(ctx)
}

func (u *upstream) startContainerd(ctx context.Context, fail context.CancelCauseFunc) error {
	if err := startDaemon(ctx, fail, u.binary("containerd"), "--config=containerd.toml"); err != nil {
		return err
	}
	if err := poll(ctx, func() error {
		_, err := os.Stat("/run/containerd/containerd.sock")
		return err
	}); err != nil {
		return err
	}
	for _, archive := range []string{pauseArchive, demoArchive} {
		if _, err := output(ctx, u.binary("ctr"), "--namespace=k8s.io", "images", "import", archive); err != nil {
			return err
		}
	}
	return nil
}

// startControlPlane returns once the API is ready; the controllers may still be starting.
func (u *upstream) startControlPlane(ctx context.Context, fail context.CancelCauseFunc) (*controlplane.Cluster, error) {
	plane, err := controlplane.New(controlplane.Config{
		Dir: "/var/lib/kubernetes", Program: u.binary("controlplane"), Address: hostAddress,
		// Holdfast syncs its store too.
		Arguments: map[controlplane.Component][]string{controlplane.Etcd: {"--unsafe-no-fsync=false"}},
	})
	if err != nil {
		return nil, err
	}
	go func() { fail(plane.Run(ctx)) }()
	return plane, u.connect(ctx, plane.Kubeconfig())
}

// registerMetricsAPI puts metrics-server behind the API server.
func (u *upstream) registerMetricsAPI(ctx context.Context) error {
	meta := metav1.ObjectMeta{Name: "metrics-server", Labels: map[string]string{discoveryv1.LabelServiceName: "metrics-server"}}
	_, errService := u.client.CoreV1().Services(metav1.NamespaceSystem).Create(ctx, &v1.Service{
		ObjectMeta: meta,
		Spec:       v1.ServiceSpec{Ports: []v1.ServicePort{{Name: "https", Port: 443}}},
	}, metav1.CreateOptions{})
	_, errSlice := u.client.DiscoveryV1().EndpointSlices(metav1.NamespaceSystem).Create(ctx, &discoveryv1.EndpointSlice{
		ObjectMeta:  meta,
		AddressType: discoveryv1.AddressTypeIPv4,
		Endpoints:   []discoveryv1.Endpoint{{Addresses: []string{hostAddress}, Conditions: discoveryv1.EndpointConditions{Ready: new(true)}}},
		Ports:       []discoveryv1.EndpointPort{{Name: new("https"), Port: new(int32(metricsPort))}},
	}, metav1.CreateOptions{})
	errAPI := u.client.RESTClient().Post().AbsPath("/apis/apiregistration.k8s.io/v1/apiservices").
		SetHeader("Content-Type", "application/json").Body([]byte(metricsAPIService)).Do(ctx).Error()
	if err := errors.Join(errService, errSlice, errAPI); err != nil {
		return fmt.Errorf("register the metrics API: %w", err)
	}
	return nil
}
