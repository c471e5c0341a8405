// Package nodecleanupcmd is the command line of the node cleanup controller. It is part of holdfast
// and of holdfast-node-cleanup, which contains nothing else.
package nodecleanupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"os/signal"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/holdfast-dev/holdfast/internal/cli/goflags"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeconfigfile"
	"github.com/holdfast-dev/holdfast/internal/provisioner/nodecleanup"
	"github.com/holdfast-dev/holdfast/internal/provisioner/nodecleanup/collector"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// UpstreamName is the name of upstream's binary. holdfast runs this command when invoked by that
// name.
const UpstreamName = "local-volume-node-cleanup"

// New returns the command. invocation is how a user invokes it, such as "holdfast node-cleanup"; the
// last word is its name. Its arguments must go through [goflags.Normalize].
func New(invocation string) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   invocation[strings.LastIndex(invocation, " ")+1:],
		Short: "Delete the local volumes and claims of deleted nodes",
		Long: `Deletes the local PersistentVolumes of nodes that were deleted from a cluster, and
the claims bound to them, so that their pods can start on other nodes. Name only
storage classes whose data is lost with the node. No disk is touched.

It replaces upstream's local-volume-node-cleanup, with the same flags.`,
		Example: "  " + invocation + " --kubeconfig ~/.kube/config --storageclass-names nvme --dry-run --pvc-deletion-delay 0s\n" +
			"  " + invocation + " --storageclass-names nvme,scratch --pvc-deletion-delay 5m   # in a pod",
		Args: cobra.NoArgs,
		RunE: o.run,
	}
	o.addTo(cmd.Flags())
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	return cmd
}

type options struct {
	nodecleanup.Config
	kubeconfig, endpoint      string
	drivers, finalizedDrivers []string
	logging                   *goflags.Logging
	printVersion              bool
}

func (o *options) addTo(f *pflag.FlagSet) {
	f.StringVar(&o.kubeconfig, "kubeconfig", "", "kubeconfig file; without it, the pod's service account is used")
	f.StringVar(&o.endpoint, "kube-api-endpoint", "", "URL of the API server, in place of the one configured")
	f.StringSliceVar(&o.Classes, "storageclass-names", nil, "storage classes whose volumes and claims may be deleted")
	f.StringSliceVar(&o.drivers, "csi-drivers", nil, "CSI drivers whose volumes of those classes count as local, each as DRIVER or DRIVER=REF; "+
		"REF says where a volume names its node: affinity, affinity:LABEL, annotation:KEY or attribute:KEY")
	f.StringSliceVar(&o.finalizedDrivers, "remove-provisioner-finalizer", nil,
		"drivers of --csi-drivers whose deleted volumes lose their provisioner's finalizer after --pvc-deletion-delay, without a call to the driver")
	f.DurationVar(&o.ClaimDelay, "pvc-deletion-delay", time.Minute, "how long a node must stay deleted before the claims on its volumes are deleted")
	f.DurationVar(&o.Interval, "stale-pv-discovery-interval", 10*time.Second, "how often unbound volumes of deleted nodes are deleted")
	f.DurationVar(&o.Resync, "resync", 10*time.Minute, "resync period of the informers")
	f.IntVar(&o.Workers, "worker-threads", 10, "how many deletions run at the same time")
	f.StringVar(&o.ListenAddress, "listen-address", ":8080", "where metrics and /healthz are served; empty disables them")
	f.StringVar(&o.MetricsPath, "metrics-path", "/metrics", "path of the metrics")
	f.BoolVar(&o.DryRun, "dry-run", false, "log what would be deleted, and write nothing to the cluster")
	f.BoolVar(&o.Elect, "leader-elect", true, "work in one replica at a time; without access to Leases, fail if this flag is given and warn if not")
	f.StringVar(&o.LeaseName, "leader-elect-resource-name", "", "name of the Lease (default: derived from the storage classes)")
	f.StringVar(&o.LeaseNamespace, "leader-elect-resource-namespace", "", "namespace of the Lease (default: that of the pod or of the kubeconfig)")
	f.BoolVar(&o.printVersion, "version", false, "print the version and exit")
	o.logging = goflags.AddLogging(f)
}

func (o *options) run(cmd *cobra.Command, _ []string) error {
	if o.printVersion {
		_, err := fmt.Fprintln(cmd.OutOrStdout(), version.Version)
		return err
	}
	if err := o.validate(); err != nil {
		return err
	}
	if err := o.parseDrivers(); err != nil {
		return err
	}
	o.MustElect = cmd.Flags().Changed("leader-elect")
	o.Log = o.logging.Logger(cmd.ErrOrStderr())
	if err := o.findCluster(); err != nil {
		return err
	}
	if len(o.Classes) == 0 {
		o.Log.Warn("nothing will be deleted: --storageclass-names is empty")
	}

	controller, err := nodecleanup.New(o.Config)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(cmd.Context(), unix.SIGINT, unix.SIGTERM)
	defer stop()
	return controller.Run(ctx)
}

func (o *options) validate() error {
	var problems []error
	check := func(ok bool, format string, value any) {
		if !ok {
			problems = append(problems, fmt.Errorf(format, value))
		}
	}
	for _, class := range o.Classes { // an empty name would stand for all volumes without a class
		check(len(validation.IsDNS1123Subdomain(class)) == 0, "--storageclass-names: %q is not a valid name; separate names by commas only", class)
	}
	check(o.ClaimDelay >= 0, "--pvc-deletion-delay must not be negative, got %v", o.ClaimDelay)
	check(o.Interval > 0, "--stale-pv-discovery-interval must be positive, got %v", o.Interval)
	check(o.Resync >= 0, "--resync must not be negative, got %v", o.Resync)
	check(o.Workers > 0, "--worker-threads must be at least 1, got %d", o.Workers)
	check(strings.HasPrefix(o.MetricsPath, "/"), "--metrics-path must begin with a slash, got %q", o.MetricsPath)
	return errors.Join(problems...)
}

func (o *options) parseDrivers() (err error) {
	o.Drivers, err = collector.ParseDrivers(o.drivers)
	if err != nil {
		return fmt.Errorf("--csi-drivers: %w", err)
	}
	for _, name := range o.finalizedDrivers {
		driver, ok := o.Drivers[name]
		if !ok {
			return fmt.Errorf("--remove-provisioner-finalizer: add %q to --csi-drivers too", name)
		}
		driver.RemoveFinalizer = true
		o.Drivers[name] = driver
	}
	return nil
}

// findCluster sets the client configuration and the namespace of the Lease. It reads neither $KUBECONFIG
// nor ~/.kube/config: a controller that deletes claims must not guess the cluster.
func (o *options) findCluster() (err error) {
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(
		&clientcmd.ClientConfigLoadingRules{ExplicitPath: o.kubeconfig},
		&clientcmd.ConfigOverrides{ClusterInfo: clientcmdapi.Cluster{Server: o.endpoint}})
	o.REST, err = loader.ClientConfig()
	if clientcmd.IsEmptyConfig(err) {
		return errors.New("no cluster is configured: give --kubeconfig, or run this in a pod with a service account")
	}
	if err != nil {
		return fmt.Errorf("--kubeconfig: %w", kubeconfigfile.Explain(err, o.kubeconfig))
	}
	namespace, _, err := loader.Namespace()
	if err != nil {
		return fmt.Errorf("find the namespace of the Lease: %w", err)
	}
	o.LeaseNamespace = cmp.Or(o.LeaseNamespace, namespace)
	return nil
}
