// Package kubeletcmd is the command that runs this host as a node of a cluster. It is part of
// holdfast and of holdfast-kubelet, which contains nothing else and so uses 40 MiB less memory.
package kubeletcmd

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"
	"k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/clusternode"
	"github.com/holdfast-dev/holdfast/internal/clusternode/preflight"
	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/logging"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// ErrReported is returned by a command that has already printed its errors.
var ErrReported = errors.New("errors were already reported")

// New returns the command. typed is how a user invokes it, such as "holdfast kubelet"; the last
// word is its name.
func New(typed string) *cobra.Command {
	flags, checkpointing := new(kubeletconfig.Flags), new(checkpointFlags)
	var printVersion bool
	cmd := &cobra.Command{
		Use:   typed[strings.LastIndex(typed, " ")+1:],
		Short: "Run this host as a node of a Kubernetes cluster",
		Long: `Runs the node agent of a Kubernetes cluster as a replacement for the upstream
kubelet, with the same configuration file, flags and ports, on this host's
container runtime. It stays in the foreground; SIGTERM leaves the pods running.`,
		Example: "  " + typed + ` --config /var/lib/kubelet/config.yaml --kubeconfig /etc/kubernetes/kubelet.conf
  ` + typed + ` config validate /var/lib/kubelet/config.yaml`,
		Args: cli.NoCommand,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if printVersion { // kubeadm parses this format and compares the version with the cluster's
				_, err := fmt.Fprintln(cmd.OutOrStdout(), "Kubernetes", version.Kubernetes)
				return err
			}
			loaded, err := kubeletconfig.Load(flags.Sources())
			if err == nil {
				err = cli.NeedRoot(cmd)
			}
			if err != nil {
				return err
			}
			printWarnings(cmd, loaded)
			return runKubelet(cmd, flags, checkpointing, loaded)
		},
	}
	flags.AddTo(cmd.PersistentFlags())
	checkpointing.addTo(cmd.Flags())
	// Not cobra's version flag, which uses a template: text/template makes the linker retain every
	// exported method of every type.
	cmd.Flags().BoolVar(&printVersion, "version", false, "print the version of Kubernetes")
	cmd.AddCommand(newConfig(typed+" config", flags))
	return cmd
}

// logLinks is where log shippers expect container logs, regardless of podLogsDir.
const logLinks = "/var/log/containers"

// runKubelet runs the node in this process until a signal.
func runKubelet(cmd *cobra.Command, flags *kubeletconfig.Flags, checkpointing *checkpointFlags, loaded *kubeletconfig.Loaded) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), unix.SIGINT, unix.SIGTERM)
	defer stop()
	k := &loaded.Kubelet
	var logLevel slog.LevelVar
	logLevel.Set(level(int(k.Logging.Verbosity)))
	newLog := logging.New
	if k.Logging.Format == "json" {
		newLog = logging.NewJSON
	}
	log := newLog(cmd.ErrOrStderr(), &logLevel)
	if c := flags.CloudProvider; c != "" && c != "external" {
		return fmt.Errorf("--cloud-provider %q is unknown: use external, or omit the flag", c)
	}
	if err := prepareHost(k, log); err != nil {
		return err
	}
	name, err := nodeName(flags.HostnameOverride)
	if err != nil {
		return err
	}
	root, err := filepath.Abs(flags.RootDir)
	if err != nil {
		return fmt.Errorf("--root-dir: %w", err)
	}
	checkpoint, err := checkpointing.config(root)
	if err != nil {
		return err
	}
	node, err := clusternode.New(ctx, clusternode.Config{
		Kubelet: k, Kubeconfig: flags.Kubeconfig, Bootstrap: flags.BootstrapKubeconfig, Root: root, CertDir: flags.CertDir, Name: name, NodeIP: flags.NodeIP,
		Labels: flags.NodeLabels, ExternalCloud: flags.CloudProvider == "external", LogLinks: logLinks, Checkpoint: checkpoint,
		ProviderConfig: flags.CredentialProviderConfig, ProviderBinDir: flags.CredentialProviderBinDir,
		Flags: flagValues(cmd), SetVerbosity: verbosity(&logLevel), Log: log,
	})
	if err != nil {
		return err
	}
	return node.Run(ctx)
}

// prepareHost checks that the host suits the configuration, and applies the configured process
// limits.
func prepareHost(k *v1beta1.KubeletConfiguration, log *slog.Logger) error {
	host, err := preflight.Read()
	if err == nil {
		err = host.Check(k)
	}
	if err != nil {
		return err
	}
	for _, warning := range host.Warnings() {
		log.Warn("host is not configured as recommended", "reason", warning)
	}
	for _, err := range preflight.ApplyProcessLimits(k) {
		log.Warn("cannot apply process limits", "err", err)
	}
	return nil
}

// level maps a klog verbosity to a log level.
func level(verbosity int) slog.Level {
	if verbosity >= 4 {
		return slog.LevelDebug
	}
	return slog.LevelInfo
}

// verbosity returns a function that sets logLevel from a klog verbosity in decimal.
func verbosity(logLevel *slog.LevelVar) func(string) error {
	return func(text string) error {
		v, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			return fmt.Errorf("verbosity %q is not a number, such as 4", text)
		}
		logLevel.Set(level(int(v)))
		return nil
	}
}

// flagValues returns the values of a command's flags by name.
func flagValues(cmd *cobra.Command) map[string]string {
	all := map[string]string{}
	cmd.Flags().VisitAll(func(f *pflag.Flag) { all[f.Name] = f.Value.String() })
	return all
}

// nodeName returns the override or else the host name, normalized as upstream does.
func nodeName(override string) (string, error) {
	name := override
	if name == "" {
		var err error
		if name, err = os.Hostname(); err != nil {
			return "", fmt.Errorf("node name: %w (set one with --hostname-override)", err)
		}
	}
	if name = strings.ToLower(strings.TrimSpace(name)); name == "" {
		return "", fmt.Errorf("node name: %q is empty (set one with --hostname-override)", override)
	}
	return name, nil
}
