// Package metricscmd is the command that runs the metrics server. It is part of holdfast and of
// holdfast-metrics-server, which contains nothing else. Its flags, their defaults and their
// validation are those of kubernetes-sigs/metrics-server v0.9.0.
package metricscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeconfigfile"
	"github.com/holdfast-dev/holdfast/internal/lib/logging"
	"github.com/holdfast-dev/holdfast/internal/metricsserver"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// gcPercent is the default of GOGC. Scraping produces little garbage, so half the usual headroom
// costs little CPU.
const gcPercent = 50

// New returns the command. invocation is how a user invokes it, such as "holdfast metrics-server"; the
// last word is its name.
func New(invocation string) *cobra.Command {
	var f flags
	cmd := &cobra.Command{
		Use:   invocation[strings.LastIndex(invocation, " ")+1:],
		Short: "Serve the metrics API of a Kubernetes cluster",
		Long: `Scrapes the kubelet of every node and serves metrics.k8s.io, for "kubectl top" and
autoscalers, and the usage of volumes. It replaces the upstream
metrics-server, with the same flags. "holdfast up" has it built in.

"holdfast metrics status" shows the scrape status of each node.`,
		Example: "  " + invocation + ` --secure-port 10250 --cert-dir /tmp --metric-resolution 15s
  ` + invocation + ` --kubeconfig ~/.kube/config --secure-port 4443 --kubelet-pin-dir ./pins`,
		Args:              cobra.ArbitraryArgs, // ignored, as upstream
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE:              func(cmd *cobra.Command, args []string) error { return run(cmd, &f, args) },
	}
	f.addTo(cmd.Flags())
	return cmd
}

func run(cmd *cobra.Command, f *flags, args []string) error {
	if f.version {
		_, err := fmt.Fprintln(cmd.OutOrStdout(), version.Version)
		return err
	}
	cfg, err := f.config()
	if err != nil {
		return err
	}
	cfg.Log = f.logger(cmd.ErrOrStderr())
	cfg.Registry = prometheus.NewRegistry()
	if names := inertGiven(cmd.Flags()); len(names) > 0 {
		cfg.Log.Warn("flags are accepted for compatibility and have no effect", "flags", strings.Join(names, " "))
	}
	if len(args) > 0 {
		cfg.Log.Warn("ignoring arguments that are not flags; a boolean flag takes its value as --flag=false", "flags", strings.Join(args, " "))
	}
	if err := f.loadKubeconfigs(&cfg); err != nil {
		return err
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	if f.contentionProfiling && cfg.Serving.Profiling {
		runtime.SetBlockProfileRate(1)
	}
	ctx, stop := signal.NotifyContext(cmd.Context(), unix.SIGINT, unix.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	server, err := metricsserver.New(ctx, cfg)
	if err != nil {
		return err
	}
	return server.Run(ctx)
}

func (f *flags) logger(w io.Writer) *slog.Logger {
	level := slog.LevelInfo
	if f.verbosity >= 4 {
		level = slog.LevelDebug
	}
	if f.logFormat == "json" {
		return logging.NewJSON(w, level)
	}
	return logging.New(w, level)
}

func (f *flags) loadKubeconfigs(cfg *metricsserver.Config) (err error) {
	cfg.API, err = loadKubeconfig(f.kubeconfig)
	if errors.Is(err, rest.ErrNotInCluster) {
		return errors.New("not running in a pod: name the cluster with --kubeconfig")
	}
	if err != nil {
		return fmt.Errorf("--kubeconfig: %w", err)
	}

	// As upstream, TokenReviews and SubjectAccessReviews go to the pod's own cluster unless their flags say
	// otherwise. Outside a pod, upstream fails. Here the error is ignored, and the reviews go to --kubeconfig.
	cfg.AuthenticationAPI, err = loadKubeconfig(f.authenticationKubeconfig)
	if err != nil && f.authenticationKubeconfig != "" {
		return fmt.Errorf("--authentication-kubeconfig: %w", err)
	}
	cfg.AuthorizationAPI, err = loadKubeconfig(f.authorizationKubeconfig)
	if err != nil && f.authorizationKubeconfig != "" {
		return fmt.Errorf("--authorization-kubeconfig: %w", err)
	}
	return nil
}

// loadKubeconfig reads a file, or the pod's service account if file is empty.
func loadKubeconfig(file string) (config *rest.Config, err error) {
	if file == "" {
		config, err = rest.InClusterConfig()
	} else {
		config, err = clientcmd.BuildConfigFromFlags("", file)
	}
	if err != nil {
		return nil, kubeconfigfile.Explain(err, file)
	}
	config.UserAgent = "holdfast-metrics-server/" + version.Version
	return config, nil
}
