package provisionercmd

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/provisioner/controlsocket"
)

func newAssign(name string, client *controlsocket.Client) *cobra.Command {
	return &cobra.Command{
		Use:   "assign PATH NAMESPACE/CLAIM",
		Short: "Give a claim its disk after the disk was cloned, or has moved to this node",
		Long: `Makes the entry at PATH the disk of a bound claim. The entry is either a clone that has
taken the place of the claim's disk or, in a cluster, the claim's disk from another node.
A disk that is empty, lacks the claim's filesystem or has another claim's data is rejected.

The command erases nothing. Afterwards the disk is the claim's like any other, and is wiped
when the claim is deleted under the reclaim policy Delete.`,
		Example:           "  " + name + " assign /mnt/disks/ssd1 default/db",
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			path, claim := filepath.Clean(args[0]), args[1]
			if !strings.Contains(claim, "/") {
				return fmt.Errorf("%q is not NAMESPACE/CLAIM, such as default/db", claim)
			}
			if err := client.Assign(cmd.Context(), path, claim); err != nil {
				return err
			}
			fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "%q is the disk of claim %s; replace any pod that does not start\n", path, claim)
			return nil
		},
	}
}

func newDisksAssign(h *host) *cobra.Command {
	cmd := newAssign("holdfast disks", &h.node)
	cmd.Short = "Give a claim the clone that has replaced its disk"
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if err := cli.NeedRoot(cmd); err != nil {
			return err
		}
		return h.connect()
	}
	return cmd
}
