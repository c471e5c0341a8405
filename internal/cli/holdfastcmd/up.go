package holdfastcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/logging"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/standalone"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance/lastrun"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// upFlags are the flags of `holdfast up`, besides the global ones.
type upFlags struct {
	config      string
	manifestDir string
	manifestURL string
	nodeName    string
	apiPort     int
	bindAddress []string
	apiNames    []string
	kubeletPort int
	runtime     string
	podCIDR     string
	providers   string // configuration of image credential providers
	providerBin string
	detach      bool
	detached    bool // this is the background process
	rollback    bool // use the saved settings, without reading the configuration file
	verbose     bool

	set *pflag.FlagSet // the flags that configure the node
}

func newUp(g *global) *cobra.Command {
	var f upFlags
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Run a node on this host",
		Long: `Runs a node: a private container runtime, the Kubernetes API, and a kubelet that
runs the pods in the manifest directory. It stays in the foreground unless
--detach is given.

Pods keep running through SIGTERM, a crash or an upgrade; the next "holdfast up"
adopts them. "holdfast down" stops them.

Without any flag that configures the node, the flags of its last start apply;
--config "" selects the defaults. The node's name is fixed at its first start.

If an enabled systemd unit runs the node, --detach without other flags starts
that unit.`,
		Example: `  holdfast up --detach
  holdfast up --root-dir /srv/node --manifest-dir /srv/pods
  holdfast up --manifest-url https://config.example.com/edge-1.yaml
  holdfast up --api-port 0 --kubelet-port 0        # any free ports
  holdfast up --bind-address 192.168.1.5           # kubectl from other hosts
  holdfast up --config node.yaml`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return up(cmd, g, &f) },
	}
	f.bind(cmd)
	return cmd
}

func up(cmd *cobra.Command, g *global, f *upFlags) (err error) {
	cfg, err := f.resolve(cmd, g, systemdunit.Of(cmd.Context(), os.Getpid()))
	if !f.detach {
		defer func() { recordFailure(cmp.Or(cfg.RootDir, g.rootDir), err) }()
	}
	if err == nil {
		err = cli.NeedRoot(cmd)
	}
	if err != nil {
		return err
	}
	running, err := awaitPredecessor(cmd, cfg.RootDir)
	if err != nil {
		return err
	}
	if running != nil && storeDamage(running) != nil && systemdunit.Of(cmd.Context(), running.PID) == "" {
		// The store may have been repaired, and only a new agent opens it again.
		in, err := instance.Open(cfg.RootDir)
		if err == nil {
			err = stopAgent(cmd, in, running.PID)
		}
		if err != nil {
			return err
		}
		running = nil
	}
	switch {
	case !f.detach:
		return runNode(cmd, cfg, f)
	case running != nil:
		return confirmRunning(cmd, cfg, running)
	}
	return startInBackground(cmd, cfg, f)
}

// recordFailure records an error that kept this process from running the existing node in root, such
// as an invalid configuration file at boot.
func recordFailure(root string, failure error) {
	if in, err := instance.Open(root); failure != nil && err == nil && agentPID(in) == 0 {
		lastrun.Finish(in.Root, lastrun.Failed, failure)
	}
}

// bind adds all flags.
func (f *upFlags) bind(cmd *cobra.Command) {
	f.bindSettings(cmd)
	flags := cmd.Flags()
	flags.BoolVar(&f.detach, "detach", false, "run in the background, and return when the node is ready")
	flags.BoolVar(&f.detached, "detached", false, "")
	flags.Lookup("detached").Hidden = true
	flags.BoolVar(&f.rollback, "rollback", false, "")
	flags.Lookup("rollback").Hidden = true
	flags.BoolVarP(&f.verbose, "verbose", "v", false, "enable debug logging")
}

// bindSettings adds the flags that configure the node.
func (f *upFlags) bindSettings(cmd *cobra.Command) {
	flags := pflag.NewFlagSet("settings", pflag.ContinueOnError)
	f.set = flags
	defer cmd.Flags().AddFlagSet(flags)
	flags.StringVar(&f.config, "config", "", "configuration file (kind NodeConfiguration); flags override it")
	flags.StringVar(&f.manifestDir, "manifest-dir", "", `directory to read manifests from (default "<root-dir>/manifests")`)
	flags.StringVar(&f.manifestURL, "manifest-url", "", "additional URL to read pods from: https://, http:// or unix:///path/of/socket:/path (default none)")
	flags.StringVar(&f.nodeName, "node-name", "", "name of the node, fixed at its first start (default the host name)")
	flags.IntVar(&f.apiPort, "api-port", nodeconfig.DefaultAPIPort, "port of the Kubernetes API, 0 for any free one")
	flags.StringSliceVar(&f.bindAddress, "bind-address", nil, "host addresses on which to expose the API to other hosts, 0.0.0.0 for all IPv4 addresses, :: for all (default none: loopback and pods)")
	flags.StringSliceVar(&f.apiNames, "api-name", nil, "additional names and addresses for the API's certificate")
	flags.IntVar(&f.kubeletPort, "kubelet-port", nodeconfig.DefaultKubeletPort, "port of the kubelet's API, 0 for any free one")
	flags.StringVar(&f.runtime, "container-runtime-endpoint", "", "socket of an external runtime, such as unix:///run/containerd/containerd.sock (default a private containerd)")
	flags.StringVar(&f.podCIDR, "pod-cidr", "", "subnet of the pods' addresses, such as 10.99.0.0/24, or 10.99.0.0/24,fd00:99::/64 for dual-stack (default a free /24, chosen once)")
	flags.StringVar(&f.providers, "image-credential-provider-config", "", "file or directory with the CredentialProviderConfig of image credential provider plugins (default none)")
	flags.StringVar(&f.providerBin, "image-credential-provider-bin-dir", "", "directory of the image credential provider plugins (default none)")
}

// settings returns the configuration file's settings, overridden by the flags that were given.
func (f *upFlags) settings(cmd *cobra.Command, g *global) (nodeconfig.Config, error) {
	var cfg nodeconfig.Config
	if f.config != "" {
		var err error
		if cfg, err = nodeconfig.Load(f.config); err != nil {
			return cfg, err
		}
	}
	given := f.set.Changed
	if cmd.Flags().Changed("root-dir") || cfg.RootDir == "" {
		cfg.RootDir = g.rootDir
	}
	if given("manifest-dir") {
		cfg.ManifestDir = f.manifestDir
	}
	if given("manifest-url") {
		cfg.ManifestURL.URL = f.manifestURL
	}
	if given("node-name") {
		cfg.NodeName = f.nodeName
	}
	if given("api-port") {
		cfg.APIPort = &f.apiPort
	}
	if given("bind-address") {
		cfg.BindAddress = f.bindAddress
	}
	if given("api-name") {
		cfg.APINames = f.apiNames
	}
	if given("kubelet-port") {
		cfg.KubeletPort = &f.kubeletPort
	}
	if given("container-runtime-endpoint") {
		cfg.ContainerRuntimeEndpoint = f.runtime
	}
	if given("pod-cidr") {
		cfg.PodCIDR = f.podCIDR
	}
	if given("image-credential-provider-config") {
		cfg.ImageCredentialProviderConfig = f.providers
	}
	if given("image-credential-provider-bin-dir") {
		cfg.ImageCredentialProviderBinDir = f.providerBin
	}
	return cfg, nil
}

// runNode runs the node in this process until a signal or "holdfast down". cfg must be complete.
func runNode(cmd *cobra.Command, cfg nodeconfig.Config, f *upFlags) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), unix.SIGINT, unix.SIGTERM)
	defer stop()
	level := slog.LevelInfo
	if f.verbose {
		level = slog.LevelDebug
	}
	out := cli.Escape(cmd.OutOrStdout())
	cfg.Log = logging.NewWithFatalHook(cmd.ErrOrStderr(), level, func(message string) {
		lastrun.Finish(cfg.RootDir, lastrun.Failed, errors.New(message))
	})
	start := time.Now()
	cfg.Progress = func(step string) {
		fmt.Fprintf(out, "%6.1fs  %s\n", time.Since(start).Seconds(), step)
	}
	cfg.Ready = func(in *instance.Instance) {
		if !f.detached { // otherwise the foreground process prints it
			printWelcome(out, in, cfg.ManifestDir, time.Since(start))
		}
	}
	if f.detached {
		cfg.LogFile = logPath(cfg.RootDir)
		if err := os.Chdir("/"); err != nil { // a working directory would keep its filesystem busy
			return err
		}
	}
	return standalone.Run(ctx, cfg)
}

// printWelcome prints the ready message and suggests next steps.
func printWelcome(w io.Writer, in *instance.Instance, manifestDir string, took time.Duration) {
	flag := rootDirFlag(in)
	exe, _ := os.Executable() // without it the hints are generic
	fmt.Fprintf(w, `
The node is ready, after %.1f s.

  Manifests       %s
  Kubeconfig      %s

Try:
  cp %s %s
  %s%s kubectl get pods -A
  %s status%s

`, took.Seconds(), manifestDir, in.Kubeconfig(), firstExample(exe), shellword.Quote(manifestDir), commandName(exe), flag, commandName(exe), flag)
}
