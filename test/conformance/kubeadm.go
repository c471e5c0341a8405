package conformance

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
	"github.com/holdfast-dev/holdfast/test/harness/kubeadm"
)

// Kubeadm is a cluster of two Holdfast kubelets that kubeadm sets up, with Holdfast's metrics server
// and provisioner. It works only after SetUpNetwork, whose namespace becomes the nodes' gateway.
type Kubeadm struct {
	Checkout   string // absolute path of the repository, with the binaries and images built
	Kubernetes string // see [kubeadm.Config]
	LogDir     string // receives each kubelet's log
}

// Run starts the cluster with the images preloaded, calls f, and removes the cluster.
func (k *Kubeadm) Run(ctx context.Context, images []ociimage.Image, f func(Access) error) (err error) {
	server, err := reachableMirror(ctx, images)
	if err != nil {
		return err
	}
	defer server.Close()
	dir, err := os.MkdirTemp("", "holdfast-conformance-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	mirror := registries.Mirror{Registry: "registry.k8s.io", Endpoints: []registries.Endpoint{{URL: server.URL}}}
	cluster, err := kubeadm.New(ctx, kubeadm.Config{
		Dir: dir, Checkout: k.Checkout, Images: images, Registries: registries.Config{Mirrors: []registries.Mirror{mirror}},
		NetNS: "/proc/self/ns/net", Resolver: address, Kubernetes: k.Kubernetes,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.SaveLogs(k.LogDir), cluster.Close(ctx)) }()
	if err := setUpNodes(ctx, cluster); err != nil {
		return err
	}
	return f(Access{Kubeconfig: cluster.Kubeconfig()})
}

func setUpNodes(ctx context.Context, cluster *kubeadm.Cluster) error {
	first, err := cluster.AddNode(ctx, "control-plane")
	if err != nil {
		return err
	}
	if err := cluster.Init(ctx, first); err != nil {
		return err
	}
	worker, err := cluster.AddNode(ctx, "worker")
	if err != nil {
		return err
	}
	if err := cluster.Join(ctx, worker); err != nil {
		return err
	}
	return cluster.InstallAddons(ctx)
}

// reachableMirror is like Mirror, but listens on the network namespace's address instead of loopback.
func reachableMirror(ctx context.Context, images []ociimage.Image) (*httptest.Server, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(address, "0"))
	if err != nil {
		return nil, err
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: newRegistry(ctx, images)}}
	server.Start()
	return server, nil
}
