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
)

const checkTimeout = 5 * time.Minute

// newCheck returns the check command, which shares o and some flags with its parent.
func newCheck(name string, parent *cobra.Command, o *options) *cobra.Command {
	var format cli.Format
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Show what will happen to each PersistentVolume of this node at its release",
		Long: `Reads the configuration, the node's PersistentVolumes and their disks, and shows
for each volume what this provisioner will do when its claim is deleted. It changes
nothing and takes no lock: run it beside the upstream provisioner, with the same
environment and mounts, before you switch.

  wiped     its data is destroyed
  retained  its data is kept
  blocked   it should be wiped, but needs your attention first
  ignored   the provisioner does not manage it

The exit status is 1 if any volume is blocked.`,
		Example: "  MY_NODE_NAME=node-1 " + name + " check --kubeconfig admin.conf --config-dir ./config",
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
			forecasts, warnings, err := provisioner.Check(ctx, o.Config)
			if err != nil {
				return err
			}
			printWarnings(cmd, warnings)
			if err := printForecasts(cmd.OutOrStdout(), forecasts, format); err != nil {
				return err
			}
			return blockedError(forecasts)
		},
	}
	for _, flag := range []string{"config-dir", "state-dir", "kubelet-pods-dir", "kubeconfig"} {
		cmd.Flags().AddFlag(parent.Flags().Lookup(flag))
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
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
