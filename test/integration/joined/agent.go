package joined

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"syscall"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/kubelet/config/v1beta1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/clusternode"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// Options are the agent settings that a test can choose. They are passed to the agent process as
// JSON.
type Options struct {
	// Debug enables the agent's debug logging.
	Debug bool
	// Bootstrap makes the agent request its certificates with a bootstrap token and renew them.
	// Otherwise they are issued in advance.
	Bootstrap bool
	// Checkpoint configures the kubelet's checkpoint. Dir defaults to the directory "checkpoint" of
	// the instance.
	Checkpoint *kubelet.Checkpoint
	// ReservedCPUs, if set, selects the static CPU manager policy with these reservedSystemCPUs.
	ReservedCPUs string
	// Configuration is YAML whose fields replace those of the agent's KubeletConfiguration.
	Configuration string
	// AllowFrom lists the networks that may reach the node and its pods, such as the pods of another node.
	AllowFrom []netip.Prefix
	// Env is added to the agent's environment: NAME=value.
	Env []string
}

// agentConfig is the configuration of the agent process.
type agentConfig struct {
	Name       string
	Root       string // of the instance
	RuntimeDir string
	Kubeconfig string
	Bootstrap  string // kubeconfig with a token
	// Cert and Key are the paths of the kubelet API's serving certificate and key.
	Cert, Key string
	ClientCA  string // path of the CA that authenticates clients
	Options   Options
	// RuntimeOnly makes the process start containerd and exit.
	RuntimeOnly bool
}

// runAgent runs an agent until it receives SIGTERM or its parent exits.
func runAgent(ctx context.Context, file string) error {
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var cfg agentConfig
	if err := json.Unmarshal(data, &cfg); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	go func() { // ends with this process
		_, _ = io.Copy(io.Discard, os.Stdin) // stdin closes when the parent exits
		stop()
	}()
	in, err := instance.Open(cfg.Root)
	if err != nil {
		return err
	}
	release, err := in.Lock()
	if err != nil {
		return err
	}
	if cfg.RuntimeOnly {
		return errors.Join(startRuntime(ctx, cfg, in), release())
	}
	a, err := newAgent(ctx, cfg, in)
	if err != nil {
		return errors.Join(err, release())
	}
	return errors.Join(a.run(ctx), release())
}

// startRuntime returns once containerd is ready, and leaves it running.
func startRuntime(ctx context.Context, cfg agentConfig, in *instance.Instance) error {
	host := newHost(cfg, in, slog.New(slog.NewTextHandler(os.Stderr, nil)))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- host.Run(ctx) }()
	select {
	case <-host.Ready():
		cancel()
		return <-done
	case err := <-done:
		return err
	}
}

func newHost(cfg agentConfig, in *instance.Instance, log *slog.Logger) *runtimehost.Host {
	hostCfg := hostConfig(in, log.With("component", "runtime"))
	hostCfg.RuntimeDir = cfg.RuntimeDir
	hostCfg.Access.Allowed = cfg.Options.AllowFrom
	return runtimehost.New(hostCfg)
}

// An agent holds the components of a joined node.
type agent struct {
	host     *runtimehost.Host
	node     *clusternode.Node
	answers  *http.Server
	listener net.Listener // serves reports
}

func newAgent(ctx context.Context, cfg agentConfig, in *instance.Instance) (*agent, error) {
	level := slog.LevelInfo
	if cfg.Options.Debug {
		level = slog.LevelDebug
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level}))
	a := &agent{host: newHost(cfg, in, log)}
	if kept := cfg.Options.Checkpoint; kept != nil {
		kept.Dir = cmp.Or(kept.Dir, in.Path("checkpoint"))
	}
	k := configuration(cfg, in, a.host.Endpoint())
	err := yaml.UnmarshalStrict([]byte(cfg.Options.Configuration), k)
	if err != nil {
		return nil, err
	}
	a.node, err = clusternode.New(ctx, clusternode.Config{
		Kubelet: k, Kubeconfig: cfg.Kubeconfig, Bootstrap: cfg.Bootstrap, Root: in.Path("kubelet"),
		Name: cfg.Name, NodeIP: in.Gateway().String(), Checkpoint: cfg.Options.Checkpoint, Log: log,
	})
	if err != nil {
		return nil, err
	}
	if err := a.listen(ctx, in); err != nil {
		return nil, errors.Join(err, a.node.Close())
	}
	return a, nil
}

// configuration returns a kubelet configuration that lets several kubelets share this host.
func configuration(cfg agentConfig, in *instance.Instance, endpoint string) *v1beta1.KubeletConfiguration {
	k := kubeletconfig.Default()
	k.ContainerRuntimeEndpoint, k.CgroupRoot = endpoint, in.CgroupParent()
	k.StaticPodPath, k.PodLogsDir = in.ManifestDir(), in.Path("logs", "pods")
	k.Address, k.Port, k.HealthzPort = in.Gateway().String(), 0, new(int32(0))
	k.MakeIPTablesUtilChains = new(false) // the firewall is the test host's
	k.TLSCertFile, k.TLSPrivateKeyFile, k.Authentication.X509.ClientCAFile = cfg.Cert, cfg.Key, cfg.ClientCA
	if cfg.Options.ReservedCPUs != "" {
		k.CPUManagerPolicy, k.ReservedSystemCPUs = "static", cfg.Options.ReservedCPUs
	}
	if cfg.Options.Bootstrap {
		k.TLSCertFile, k.TLSPrivateKeyFile = "", ""
		k.RotateCertificates, k.ServerTLSBootstrap = true, true
	}
	return &k
}

// listen creates the socket on which tests query state that no API exposes.
func (a *agent) listen(ctx context.Context, in *instance.Instance) error {
	socket := socket(in)
	if err := os.MkdirAll(in.Run(), 0o755); err != nil {
		return err
	}
	if err := os.Remove(socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	var err error
	a.listener, err = new(net.ListenConfig).Listen(ctx, "unix", socket)
	a.answers = &http.Server{Handler: http.HandlerFunc(a.answer), ReadHeaderTimeout: time.Minute}
	return err
}

func socket(in *instance.Instance) string { return in.Run("joined.sock") }

// A Report is an agent's internal state.
type Report struct {
	// Synced is true once the pods of every source have been applied.
	Synced bool
	// Faults are the current problems.
	Faults []health.Problem
	// Pods are the node's pods, with their locally observed status.
	Pods []*v1.Pod
}

func (a *agent) answer(w http.ResponseWriter, _ *http.Request) {
	r := Report{Faults: a.node.Kubelet().Problems(), Pods: a.node.Kubelet().Pods()}
	select {
	case <-a.node.Kubelet().Synced():
		r.Synced = true
	default:
	}
	_ = json.NewEncoder(w).Encode(r) // the test sees a truncated response
}

func (a *agent) run(ctx context.Context) error {
	var parts rungroup.Group
	parts.AddReady("runtime", a.host.Run, a.host.Ready())
	parts.Add("node", a.node.Run)
	parts.Add("answers", func(ctx context.Context) error {
		done := context.AfterFunc(ctx, func() { _ = a.answers.Close() })
		defer done()
		if err := a.answers.Serve(a.listener); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	return parts.Run(ctx)
}
