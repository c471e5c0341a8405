package provisionercmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/provisioner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

const checkTimeout = 5 * time.Minute

// newCheck returns the check command, which shares o and some flags with its parent.
func newCheck(name string, parent *cobra.Command, o *options) *cobra.Command {
	var format cli.Format
	var configMap string
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Show what will happen to each PersistentVolume of this node at its release",
		Long: `Reads the configuration, the node's PersistentVolumes and their disks, and shows
for each volume what this provisioner will do when its claim is deleted. It changes
nothing and takes no lock. Before you switch from the upstream provisioner, run it
as root on the host of each node.

The configuration is the ConfigMap of the provisioner's pod on this node, unless
--configmap or --config-dir names another or the command runs in that pod.

  wiped     its data is destroyed
  retained  its data is kept
  blocked   it should be wiped, but needs your attention first
  ignored   the provisioner does not manage it

A warning names each unbound volume that would no longer be offered. The check
does not predict the effect of a changed deviceSelector.
The exit status is 1 if any volume is blocked.`,
		Example: "  MY_NODE_NAME=node-1 " + name + " check --kubeconfig admin.conf",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			o.NodeName = os.Getenv("MY_NODE_NAME")
			o.Registerer = prometheus.NewRegistry()
			if err := o.validate(); err != nil {
				return err
			}
			o.Client, err = o.client()
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), checkTimeout)
			defer cancel()
			if err := o.loadForCheck(ctx, cmd, configMap); err != nil {
				return err
			}
			forecasts, warnings, err := provisioner.Check(ctx, o.Config)
			if err != nil {
				return err
			}
			printWarnings(cmd, append(warnings, withdrawals(forecasts)...))
			if err := printForecasts(cmd.OutOrStdout(), forecasts, format); err != nil {
				return err
			}
			return blockedError(forecasts)
		},
	}
	for _, flag := range []string{"config-dir", "state-dir", "kubelet-pods-dir", "kubeconfig"} {
		cmd.Flags().AddFlag(parent.Flags().Lookup(flag))
	}
	cmd.Flags().StringVar(&configMap, "configmap", "", "NAMESPACE/NAME of the provisioner's ConfigMap (default: that of its pod on this node)")
	cmd.MarkFlagsMutuallyExclusive("configmap", "config-dir")
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}

// loadForCheck sets o.Settings, with the discovery directories where this process sees them. configMap may be empty.
func (o *options) loadForCheck(ctx context.Context, cmd *cobra.Command, configMap string) (err error) {
	if configMap == "" && !cmd.Flags().Changed("config-dir") && !exists(o.ConfigDir) {
		configMap, err = findConfigMap(ctx, o.Client.CoreV1(), o.NodeName)
		if err != nil {
			return err
		}
		cmd.PrintErrln("Using ConfigMap", configMap)
	}

	var warnings []string
	if configMap != "" {
		o.Settings, warnings, err = readConfigMap(ctx, o.Client.CoreV1(), configMap)
	} else {
		o.Settings, warnings, err = settings.Load(o.ConfigDir)
	}
	if err != nil {
		return err
	}
	printWarnings(cmd, warnings)

	// A mountDir is a path in the provisioner's container, so on the host only the hostDir applies.
	for name, class := range o.Settings.StorageClassMap {
		if configMap != "" || !exists(class.MountDir) {
			class.MountDir = class.HostDir
			o.Settings.StorageClassMap[name] = class
		}
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func printForecasts(w io.Writer, forecasts []lifecycle.Forecast, format cli.Format) error {
	if done, err := format.Data(w, forecasts); done {
		return err
	}
	grid := cli.NewGrid(w, "volume", "path", "phase", "at release", "why")
	for _, f := range forecasts {
		grid.Row(f.PV, f.Path, f.Phase, f.Outcome, f.Reason)
	}
	return grid.Flush()
}

// withdrawals returns a warning for each unbound PV that would be deleted.
func withdrawals(forecasts []lifecycle.Forecast) (warnings []string) {
	for _, f := range forecasts {
		if f.Withdrawal != "" {
			warnings = append(warnings, fmt.Sprintf("the unbound PersistentVolume %s would be deleted, without a wipe of %s: %s", f.PV, f.Path, f.Withdrawal))
		}
	}
	return warnings
}

func blockedError(forecasts []lifecycle.Forecast) error {
	blocked := 0
	for _, f := range forecasts {
		if f.Outcome == lifecycle.OutcomeBlocked {
			blocked++
		}
	}
	if blocked > 0 {
		return fmt.Errorf("%d of %d volumes would not be wiped at their release", blocked, len(forecasts))
	}
	return nil
}

func printWarnings(cmd *cobra.Command, warnings []string) {
	for _, warning := range warnings {
		cmd.PrintErrln("Warning:", cli.Visible(warning))
	}
}
