// Package clusternode wires `holdfast kubelet`: a replacement for the upstream kubelet that joins a
// Kubernetes cluster, or runs only static pods, and uses an existing container runtime. Holdfast's kubelet
// and upstream's replace each other without restarting a container.
//
// It reads the static pod directory and URL, a kubeconfig and certificates. It writes under its
// root directory and the log directories. An agent that exits leaves its pods running, and the next
// one adopts them, as it does those of an upstream kubelet.
package clusternode

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/rest"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/clusternode/certmanager"
	"github.com/holdfast-dev/holdfast/internal/clusternode/handover"
	"github.com/holdfast-dev/holdfast/internal/clusternode/preflight"
	"github.com/holdfast-dev/holdfast/internal/clusternode/skew"
	"github.com/holdfast-dev/holdfast/internal/clusternode/utilchains"
	"github.com/holdfast-dev/holdfast/internal/kube/componentmetrics"
	"github.com/holdfast-dev/holdfast/internal/kube/keyalgorithm"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/manifestevents"
	"github.com/holdfast-dev/holdfast/internal/kube/retryafter"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
	"github.com/holdfast-dev/holdfast/internal/lib/heapkeeper"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/sdnotify"
)

// The values of Config.ReadOnlyMany.
const (
	Writable = "writable"
	ReadOnly = "read-only"
)

// Config configures a Node.
type Config struct {
	// Kubelet is upstream's configuration, defaulted and valid, as kubeletconfig.Load returns it.
	// Port 0 selects a free port. It must not be modified afterwards.
	Kubelet *kubeletconfig.KubeletConfiguration
	// Kubeconfig is the path of the kubeconfig for the cluster's API. If it is empty, only static
	// pods run.
	Kubeconfig string
	// Bootstrap is the kubeconfig used to request a client certificate while the node has no valid
	// one. Optional.
	Bootstrap string
	// Root is the absolute directory of pod volumes and node state. It is created if needed.
	Root string
	// CertDir is the certificate directory. Default: pki in Root.
	CertDir string
	// ClientAlgorithm and ServerAlgorithm are the algorithms of new keys for the node's certificates. Optional.
	ClientAlgorithm, ServerAlgorithm keyalgorithm.Name
	// LogLinks is the directory that gets a symlink to each container's log, for log shippers.
	// Optional.
	LogLinks string
	// DevicePluginDir serves device plugin registrations in addition to the directory in Root.
	// Optional.
	DevicePluginDir string
	// RuntimeCgroup is the cgroup whose usage is reported as the runtime's. Optional.
	RuntimeCgroup string
	// Name is the name of the Node object.
	Name string
	// NodeIP is the value of --node-ip: one address, or a comma-separated dual-stack pair. Default:
	// the address of the default route.
	NodeIP string
	// Labels are added to the Node's standard labels.
	Labels map[string]string
	// ExternalCloud leaves the Node's addresses to a cloud controller manager, and taints the Node
	// until that has initialized it.
	ExternalCloud bool

	// ProviderConfig and ProviderBinDir locate the configuration and the binaries of image
	// credential provider plugins. Set both or neither.
	ProviderConfig, ProviderBinDir string
	// StaticPodFiles is the value of --static-pod-files: AllFiles, the default, or FilesByExtension.
	StaticPodFiles string
	// ReadOnlyMany is the value of --read-only-many: Writable, the default, or ReadOnly.
	ReadOnlyMany string
	// Checkpoint persists the cluster's pods for a start without the API. Nil disables it.
	Checkpoint *kubelet.Checkpoint

	// Notify has the service manager's socket and watchdog interval. The zero value disables
	// notifications.
	Notify sdnotify.Config

	// Flags are the command's flag values by name, for /flagz.
	Flags map[string]string
	// SetVerbosity sets the log verbosity to a value of --v, or returns why that is invalid. If
	// nil, the verbosity is fixed.
	SetVerbosity func(level string) error

	Log *slog.Logger
}

// A Node is one node of a cluster.
type Node struct {
	cfg      Config
	log      *slog.Logger
	metrics  *prometheus.Registry
	release  func() error // unlocks the root directory; nil until it is locked
	identity *certmanager.Identity
	// clientCAs returns the CAs of the kubelet API's clients. If it is nil, clients cannot
	// authenticate with certificates.
	clientCAs func() *x509.CertPool
	sockets   sockets
	kubelet   *kubelet.Kubelet
	manifests *manifestdir.Dir         // nil unless configured
	url       *manifesturl.URL         // nil unless configured
	events    *manifestevents.Recorder // nil without an API server
}

// New wires a node, locks its root directory and binds its ports. It starts nothing: call Run, or
// Close to release them.
func New(ctx context.Context, cfg Config) (_ *Node, err error) {
	n := &Node{cfg: cfg, log: cfg.Log, metrics: prometheus.NewRegistry()}
	componentmetrics.Register(n.metrics)
	defer func() {
		if err != nil {
			err = errors.Join(err, n.Close())
		}
	}()

	if err := n.checkMode(); err != nil {
		return nil, err
	}
	if err := n.createDirs(); err != nil {
		return nil, err
	}

	n.release, err = preflight.LockRootDir(ctx, cfg.Root)
	if err != nil {
		return nil, err
	}
	if err := n.openIdentity(); err != nil {
		return nil, err
	}
	if err := n.sockets.listen(ctx, cfg.Kubelet); err != nil {
		return nil, err
	}

	kubeletCfg, err := n.kubeletConfig()
	if err != nil {
		return nil, err
	}
	n.kubelet, err = kubelet.New(kubeletCfg)
	if err != nil {
		return nil, err
	}
	return n, n.wireSources(n.kubelet, kubeletCfg.EventClient)
}

// kubeletConfig assembles the kubelet's configuration.
func (n *Node) kubeletConfig() (kubelet.Config, error) {
	cfg := kubelet.Config{
		NodeName:          n.cfg.Name,
		Dir:               n.cfg.Root,
		ShutdownName:      shutdownName,
		Listeners:         n.sockets.api,
		HealthListener:    n.sockets.health,
		ReadOnlyListeners: n.sockets.readOnly,
		Certificate:       n.identity.Certificate,
		ClientCAs:         n.clientCAs,
		CgroupDriver:      n.cfg.Kubelet.CgroupDriver,
		LogLinks:          n.cfg.LogLinks,
		ImageCredentials:  n.imageCredentials,
		NoSwap:            true,
		Joined:            true,
		Flags:             n.cfg.Flags,
		SetVerbosity:      n.cfg.SetVerbosity,
		DevicePluginDir:   n.cfg.DevicePluginDir,
		RuntimeCgroup:     n.cfg.RuntimeCgroup,
		Metrics:           n.metrics,
		Log:               n.log,
	}
	cfg.WritableReadOnlyMany = n.cfg.ReadOnlyMany != ReadOnly
	if err := cfg.Configure(n.cfg.Kubelet); err != nil {
		return cfg, err
	}

	if err := n.cfg.adoptUpstream(&cfg); err != nil {
		return cfg, err
	}
	var err error
	cfg.Node, err = n.nodeSettings()
	if err != nil {
		return cfg, err
	}

	reservation, err := podcgroup.ReservationOf(n.cfg.Kubelet)
	if err != nil {
		return cfg, err
	}
	cfg.Reservation = &reservation
	cfg.CredentialProviders, err = providers(n.cfg)
	if err != nil {
		return cfg, err
	}
	if len(cfg.Shutdown) == 0 { // an earlier configuration may have enabled graceful shutdown
		if err := kubelet.RemoveLogindOverride(shutdownName); err != nil {
			return cfg, fmt.Errorf("remove the logind configuration: %w", err)
		}
	}

	if n.cfg.Kubeconfig == "" {
		return cfg, nil
	}
	cfg.Checkpoint = n.cfg.Checkpoint
	requests := componentmetrics.NewRequests(n.metrics)
	cfg.Client, err = newClient(requests, n.identity.Client(), n.cfg.Kubelet.KubeAPIQPS, n.cfg.Kubelet.KubeAPIBurst)
	if err != nil {
		return cfg, err
	}

	cfg.Node.KubeletVersion = skew.NewTracker(skew.Config{
		ServerVersion: cfg.Client.ServerVersion,
		StateFile:     filepath.Join(n.cfg.Root, stateDir, "server-version.json"),
		Log:           n.log.With("component", "skew"),
	}).KubeletVersion
	cfg.EventClient, err = newClient(requests, n.identity.Client(), n.cfg.Kubelet.EventRecordQPS, n.cfg.Kubelet.EventBurst)
	return cfg, err
}

// shutdownName distinguishes this kubelet's logind override from those of other instances.
const shutdownName = "kubelet"

// newClient returns an instrumented client limited to qps requests per second; 0 is unlimited.
func newClient(requests *componentmetrics.Requests, config *rest.Config, qps *int32, burst int32) (*kubeapi.Client, error) {
	config.QPS = float32(*qps)
	config.Burst = int(burst)
	if config.QPS == 0 {
		config.QPS = -1 // For client-go, 0 selects a default limit, and a negative value disables it.
	}
	config.Wrap(requests.Wrap)
	config.Wrap(retryafter.Jitter)
	return kubeapi.New(config)
}

// stateDir, under the root directory, persists the last valid content of the static pod sources,
// and the API server's version.
const stateDir = "state"

func (n *Node) createDirs() error {
	err := errors.Join(
		os.MkdirAll(n.cfg.Root, 0o750),
		os.MkdirAll(filepath.Join(n.cfg.Root, stateDir), 0o700),
		os.MkdirAll(n.cfg.Kubelet.PodLogsDir, 0o755),
	)
	if err != nil {
		return fmt.Errorf("create the node's directories: %w", err)
	}
	return nil
}

// Run runs the node until ctx is done, and then releases what New acquired. Pods continue to run.
// It must be called only once.
func (n *Node) Run(ctx context.Context) error {
	var components rungroup.Group
	components.Add("certificates", n.identity.Run)
	resizes := handover.Resizes{
		Root:   n.cfg.Root,
		Synced: n.kubelet.Synced(),
		Pods:   n.kubelet.Pods,
		Log:    n.log.With("component", "handover"),
	}
	components.Add("handover", resizes.Run)
	components.Add("kubelet", n.kubelet.Run)
	heap := heapkeeper.New(heapkeeper.Config{Ready: n.kubelet.Synced(), Log: n.log.With("component", "heap")})
	components.Add("heap", heap.Run)
	if n.events != nil {
		components.Add("manifest events", n.events.Run)
	}
	if n.manifests != nil {
		components.Add("static pod directory", n.manifests.Run)
	}

	if n.url != nil {
		components.Add("static pod URL", n.url.Run)
	}
	if *n.cfg.Kubelet.MakeIPTablesUtilChains {
		for _, family := range []iptables.Family{iptables.IPv4, iptables.IPv6} {
			components.Add(string(family), func(ctx context.Context) error { return utilchains.Run(ctx, family, n.log.With("component", family)) })
		}
	}

	components.Add("service manager", n.notifier().Run)
	errRun := components.Run(ctx)
	errClose := n.kubelet.Close()
	errRelease := n.release()
	return errors.Join(errRun, errClose, errRelease)
}

// Close releases what New acquired, for a node that is never run.
func (n *Node) Close() error {
	err := n.sockets.close()
	if n.kubelet != nil {
		err = errors.Join(err, n.kubelet.Close())
	}
	if n.release != nil {
		err = errors.Join(err, n.release())
	}
	return err
}

// Kubelet returns the node's kubelet, for status queries.
func (n *Node) Kubelet() *kubelet.Kubelet { return n.kubelet }
