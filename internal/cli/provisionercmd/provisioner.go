// Package provisionercmd implements "holdfast provisioner" and "holdfast disks". The provisioner
// accepts the flags and environment of upstream's local-provisioner.
package provisionercmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/goflags"
	"github.com/holdfast-dev/holdfast/internal/kube/componentmetrics"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeconfigfile"
	"github.com/holdfast-dev/holdfast/internal/kube/retryafter"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/provisioner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/controlsocket"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/internal/version"
)

const defaultSocket = "/run/holdfast-provisioner.sock"

type options struct {
	provisioner.Config
	control                                controlsocket.Client
	kubeconfig, listenAddress, metricsPath string
	qps                                    float32
	burst                                  int
}

// New returns the provisioner command. name is the command line that invokes it. Its arguments must
// be passed through [goflags.Normalize].
func New(name string) *cobra.Command {
	o := &options{}
	inPod := lifecycle.CommandInPod("", "").String()
	cmd := &cobra.Command{
		Use:   name[strings.LastIndex(name, " ")+1:],
		Short: "Offer this node's disks as PersistentVolumes, and wipe them after use",
		Long: `Offers the devices and mount points in the configured directories as local
PersistentVolumes, wipes each after its release, and offers it again. It replaces
sig-storage-local-static-provisioner, and takes over its configuration and volumes.

MY_NODE_NAME names the node and is required. Cleanup Jobs run JOB_CONTAINER_IMAGE
in MY_NAMESPACE. The capacity of directory classes is owned by the pod MY_POD_NAME
with MY_POD_UID, if both are set. The commands in events name that pod too.
HOLDFAST_HOST_STATE_DIR is the host's path of --state-dir, if that differs, so that
the kubelet finds the records. Long flags may be written with one dash.

The commands status, wipe, assign, undelete and takeover connect to the running provisioner.
In a cluster, run them in the provisioner's pod on the node that has the disk. The
program's name there is /local-provisioner.`,
		Example: "  MY_NODE_NAME=node-1 " + name + " --kubeconfig admin.conf --config-dir ./config\n" +
			"  " + inPod + " status   # every entry, and why it is not offered",
		Args: cli.NoCommand,
	}
	f := cmd.Flags()
	f.StringVar(&o.listenAddress, "listen-address", ":8080", "address of the metrics, /ready and /healthz; empty for none")
	f.StringVar(&o.metricsPath, "metrics-path", "/metrics", "URL path of the metrics")
	f.DurationVar(&o.DiscoveryPeriod, "discovery-period", provisioner.DefaultDiscoveryPeriod, "time between scans for changes that the kernel does not report")
	f.DurationVar(&o.ConfigSyncPeriod, "config-sync-period", provisioner.DefaultConfigSyncPeriod, "time between reloads of the configuration")
	f.StringVar(&o.ConfigDir, "config-dir", settings.DefaultDir, "directory with one file for each key of the ConfigMap")
	f.StringVar(&o.StateDir, "state-dir", "", "directory for the records of volumes, which must survive a reboot (default: each discovery directory)")
	f.StringVar(&o.PodsDir, "kubelet-pods-dir", provisioner.DefaultPodsDir, "the kubelet's pods directory, which shows the volumes that containers still use")
	f.StringVar(&o.kubeconfig, "kubeconfig", "", "kubeconfig file (default: KUBECONFIG, or else the pod's service account)")
	f.Float32Var(&o.qps, "kube-api-qps", 100, "sustained requests per second to the API")
	f.IntVar(&o.burst, "kube-api-burst", 500, "requests to the API in a burst")
	cmd.PersistentFlags().StringVar(&o.control.Socket, "control-socket", defaultSocket, "socket for the status and wipe commands; empty for none")
	printVersion := f.Bool("version", false, "print the version and exit")
	logging := goflags.AddLogging(f)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *printVersion {
			_, err := fmt.Fprintln(cmd.OutOrStdout(), version.Version)
			return err
		}
		o.NodeName = os.Getenv("MY_NODE_NAME")
		o.Namespace = os.Getenv("MY_NAMESPACE")
		o.JobImage = os.Getenv("JOB_CONTAINER_IMAGE")
		o.PodName = os.Getenv("MY_POD_NAME")
		o.PodUID = os.Getenv("MY_POD_UID")
		o.HostStateDir = os.Getenv("HOLDFAST_HOST_STATE_DIR")
		o.Command = o.commandLine(name)
		if err := o.validate(); err != nil {
			return err
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		return o.run(ctx, logging.Logger(cmd.ErrOrStderr()))
	}
	cmd.AddCommand(newStatus(inPod, &o.control), newWipe(inPod, &o.control), newAssign(inPod, &o.control),
		newUndelete(inPod, &o.control), newTakeover(inPod, &o.control), newCheck(name, cmd, o))
	return cmd
}

// commandLine returns the words with which an operator sends a command to this process, which was invoked as name.
func (o *options) commandLine(name string) shellword.Line {
	command := shellword.Command("", strings.Fields(name)...)
	if name == lifecycle.ImageProgram {
		command = lifecycle.CommandInPod(o.Namespace, o.PodName)
	}
	if o.control.Socket != defaultSocket {
		command = command.Flag("--control-socket=", o.control.Socket)
	}
	return command
}

func (o *options) validate() error {
	switch {
	case o.NodeName == "":
		return errors.New("MY_NODE_NAME is not set: set it to the name of this Node (in a pod, from spec.nodeName)")
	case o.ConfigDir == "":
		return errors.New("--config-dir is empty: name the directory, or leave the flag out")
	case o.DiscoveryPeriod <= 0 || o.ConfigSyncPeriod <= 0:
		return errors.New("--discovery-period and --config-sync-period must be positive")
	case o.qps <= 0 || o.burst <= 0:
		return errors.New("--kube-api-qps and --kube-api-burst must be positive")
	case !strings.HasPrefix(o.metricsPath, "/") || o.metricsPath == "/ready" || o.metricsPath == "/healthz":
		return fmt.Errorf("--metrics-path %q must begin with a slash, and be neither /ready nor /healthz", o.metricsPath)
	}
	return nil
}

func (o *options) run(ctx context.Context, log *slog.Logger) (err error) {
	registry := prometheus.NewRegistry()
	componentmetrics.Register(registry)
	o.Log = log
	o.HostMounts = provisioner.HostMountsFile
	o.Registerer = registry
	o.Client, err = o.client()
	if err != nil {
		return err
	}

	p, err := provisioner.New(o.Config)
	if err != nil {
		return err
	}
	var components rungroup.Group
	if err := o.addServers(ctx, &components, p, registry); err != nil {
		return err
	}
	components.Add("provisioner", p.Run)
	log.Info("provisioner started", "node", o.NodeName, "dir", o.ConfigDir)
	return components.Run(ctx)
}

func (o *options) client() (kubernetes.Interface, error) {
	// ~/.kube/config is not loaded, because a process that wipes disks must not guess its cluster.
	rules := &clientcmd.ClientConfigLoadingRules{ExplicitPath: o.kubeconfig, Precedence: filepath.SplitList(os.Getenv("KUBECONFIG"))}
	cfg, err := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &clientcmd.ConfigOverrides{}).ClientConfig()
	if clientcmd.IsEmptyConfig(err) {
		return nil, errors.New("no cluster is configured: outside a pod, give --kubeconfig or set KUBECONFIG")
	} else if err != nil {
		return nil, fmt.Errorf("load the kubeconfig: %w", kubeconfigfile.Explain(err, rules.GetLoadingPrecedence()...))
	}
	cfg.QPS = o.qps
	cfg.Burst = o.burst
	cfg.Wrap(componentmetrics.NewRequests(o.Registerer).Wrap)
	cfg.Wrap(retryafter.Jitter)
	return kubernetes.NewForConfig(cfg)
}
