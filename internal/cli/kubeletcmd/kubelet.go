// Package kubeletcmd is the command that runs this host as a node of a cluster. It is part of
// holdfast and of holdfast-kubelet, which contains nothing else and so uses 40 MiB less memory.
package kubeletcmd

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os/signal"
	"runtime"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"
	utilversion "k8s.io/apimachinery/pkg/util/version"
	apiversion "k8s.io/apimachinery/pkg/version"
	"k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/clusternode"
	"github.com/holdfast-dev/holdfast/internal/clusternode/preflight"
	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/logging"
	"github.com/holdfast-dev/holdfast/internal/linux/sdnotify"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// ErrReported is returned by a command that has already printed its errors.
var ErrReported = errors.New("errors were already reported")

// New returns the command. invocation is how a user invokes it, such as "holdfast kubelet"; the last
// word is its name.
func New(invocation string) *cobra.Command {
	opts := new(options)
	var printVersion string
	cmd := &cobra.Command{
		Use:   invocation[strings.LastIndex(invocation, " ")+1:],
		Short: "Run this host as a node of a Kubernetes cluster",
		Long: `Runs the node agent of a Kubernetes cluster as a replacement for the upstream
kubelet, with the same configuration file, flags and ports, on this host's
container runtime. It stays in the foreground; SIGTERM leaves the pods running.
Without --kubeconfig it runs only static pods.`,
		Example: "  " + invocation + ` --config /var/lib/kubelet/config.yaml --kubeconfig /etc/kubernetes/kubelet.conf
  ` + invocation + ` config validate /var/lib/kubelet/config.yaml`,
		Args: cli.NoCommand,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if done, err := handleVersion(cmd, printVersion); done {
				return err
			}
			cfg, warnings, err := opts.load(opts.Sources())
			printWarnings(cmd, warnings)
			if err != nil {
				return err
			}
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			return runKubelet(cmd, cfg)
		},
	}
	cmd.SetGlobalNormalizationFunc(kubeletconfig.NormalizeName)
	opts.AddTo(cmd.PersistentFlags())
	opts.checkpoint.addTo(cmd.PersistentFlags())
	cmd.PersistentFlags().StringVar(&opts.staticPodFiles, "static-pod-files", clusternode.AllFiles, "which files of staticPodPath are read: all, except hidden files and backups; "+
		"or by-extension, which is .yaml, .yml and .json")
	cmd.PersistentFlags().StringVar(&opts.readOnlyMany, "read-only-many", clusternode.Writable, "whether a ReadOnlyMany volume is writable, as upstream, or read-only")
	// cobra's own version flag is not used, because it needs text/template, which makes the linker retain
	// every exported method of every type.
	cmd.Flags().StringVar(&printVersion, "version", "", "print the version of Kubernetes; with =raw, in detail; with =holdfast, that of Holdfast")
	cmd.Flags().Lookup("version").NoOptDefVal = "true"
	cmd.AddCommand(newConfig(invocation+" config", opts))
	return cmd
}

// handleVersion implements upstream's values of --version, and reports whether the command is done.
func handleVersion(cmd *cobra.Command, value string) (done bool, err error) {
	on, errBool := strconv.ParseBool(cmp.Or(value, "false"))
	switch {
	case on: // kubeadm parses this format and compares the version with the cluster's
		_, err = fmt.Fprintln(cmd.OutOrStdout(), "Kubernetes", version.Kubernetes)
	case errBool == nil:
		return false, nil
	case value == "holdfast":
		_, err = fmt.Fprintln(cmd.OutOrStdout(), version.Version)
	case value == "raw":
		v := utilversion.MustParse(version.Kubernetes)
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "%#v\n", apiversion.Info{
			Major:      utilversion.Itoa(v.Major()),
			Minor:      utilversion.Itoa(v.Minor()),
			GitVersion: version.Kubernetes,
			GoVersion:  runtime.Version(),
			Compiler:   runtime.Compiler,
			Platform:   runtime.GOOS + "/" + runtime.GOARCH,
		})
	case strings.HasPrefix(value, "v"):
		printWarnings(cmd, []string{"--version=" + value + " has no effect: the node reports " + version.Kubernetes})
		return false, nil
	default:
		err = fmt.Errorf("--version: %q is unknown: use true, false, raw or holdfast", value)
	}
	return true, err
}

// runKubelet runs the node in this process until a signal.
func runKubelet(cmd *cobra.Command, cfg clusternode.Config) (err error) {
	ctx, stop := signal.NotifyContext(cmd.Context(), unix.SIGINT, unix.SIGTERM)
	defer stop()
	k := cfg.Kubelet
	var logLevel slog.LevelVar
	logLevel.Set(levelOf(int(k.Logging.Verbosity)))
	newLog := logging.New
	if k.Logging.Format == "json" {
		newLog = logging.NewJSON
	}
	cfg.Log = newLog(cmd.ErrOrStderr(), &logLevel)
	cfg.Flags = flagValues(cmd)
	cfg.SetVerbosity = verbositySetter(&logLevel)
	cfg.Notify, err = sdnotify.FromEnvironment()
	if err != nil {
		return fmt.Errorf("read the service manager's variables: %w", err)
	}
	if err := prepareHost(k, cfg.Log); err != nil {
		return err
	}
	node, err := clusternode.New(ctx, cfg)
	if err != nil {
		return err
	}
	return node.Run(ctx)
}

// prepareHost checks that the host suits the configuration, and applies the configured process
// limits.
func prepareHost(k *v1beta1.KubeletConfiguration, log *slog.Logger) error {
	host, err := preflight.Read()
	if err != nil {
		return err
	}
	if err := host.Check(k); err != nil {
		return err
	}
	for _, warning := range host.Warnings() {
		log.Warn("host is not configured as recommended", "reason", warning)
	}
	unix.Umask(0o022) // The inherited umask would otherwise apply to the files that pods mount.
	for _, err := range preflight.ApplyProcessLimits(k) {
		log.Warn("cannot apply process limits", "err", err)
	}
	return nil
}

// levelOf maps a klog verbosity to a log level.
func levelOf(verbosity int) slog.Level {
	if verbosity >= 4 {
		return slog.LevelDebug
	}
	return slog.LevelInfo
}

// verbositySetter returns a function that sets logLevel from a klog verbosity in decimal.
func verbositySetter(logLevel *slog.LevelVar) func(string) error {
	return func(text string) error {
		v, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			return fmt.Errorf("verbosity %q is not a number, such as 4", text)
		}
		logLevel.Set(levelOf(int(v)))
		return nil
	}
}

// flagValues returns the values of a command's flags by name.
func flagValues(cmd *cobra.Command) map[string]string {
	all := map[string]string{}
	cmd.Flags().VisitAll(func(f *pflag.Flag) { all[f.Name] = f.Value.String() })
	return all
}
