package provisionercmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/controlsocket"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func newDisksUndelete(h *host) *cobra.Command {
	cmd := newUndelete("holdfast disks", &h.node)
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if err := cli.NeedRoot(cmd); err != nil {
			return err
		}
		rows, _ := h.settledRows(cmd.Context(), args[0]) // without these, the trash can still be read
		if row, err := findDisk(rows, args[0]); err == nil && row.State == lifecycle.StateReleased {
			return fmt.Errorf("the data of %q still exists, and is not in the trash: %s", args[0], row.Explain())
		}
		return h.connect()
	}
	complete := cmd.ValidArgsFunction
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		_ = h.connect() // no suggestions without a node
		return complete(cmd, args, prefix)
	}
	return cmd
}

// connect points h.node at the running node.
func (h *host) connect() error {
	in, err := h.open()
	if err != nil {
		return err
	}
	if _, running := in.Running(); !running {
		return errNodeDown
	}
	h.node.Socket = in.ControlSocket()
	return nil
}

func newUndelete(name string, client *controlsocket.Client) *cobra.Command {
	var u lifecycle.Undeletion
	cmd := &cobra.Command{
		Use:   "undelete NAME",
		Short: "Give a deleted directory volume back to a claim",
		Long: `Takes a directory volume out of the trash. NAME is its name, its path, or the
NAMESPACE/NAME of the claim that had it.

If the claim exists again and is bound, it gets the data immediately; its pods must be
stopped. Otherwise the data waits for the claim to be created.`,
		Example: fmt.Sprintf("  %[1]s undelete default/db\n  %[1]s undelete default/db --claim default/db-yesterday", name),
		Args:    cobra.ExactArgs(1),
		ValidArgsFunction: func(cmd *cobra.Command, _ []string, _ string) (names []string, _ cobra.ShellCompDirective) {
			deleted, _ := listTrash(cmd.Context(), client) // no suggestions without a provisioner
			for _, e := range deleted {
				names = append(names, claimdata.VolumeAt(e.Path)+"\t"+e.Owner)
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			deleted, err := listTrash(cmd.Context(), client)
			if err != nil {
				return err
			}
			u.Path, err = findDeleted(deleted, args[0])
			if err != nil {
				return err
			}
			if u.Claim != "" {
				u.Claim = qualifyClaim(u.Claim)
			}
			outcome, err := client.Undelete(cmd.Context(), u)
			if err == nil {
				fmt.Fprintln(cli.Escape(cmd.OutOrStdout()), outcome)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&u.Claim, "claim", "", "give the data to this claim, as [NAMESPACE/]NAME (default: the one that had it)")
	cmd.Flags().BoolVar(&u.Replace, "replace", false, "move the data that the claim has now to the trash")
	return cmd
}

// listTrash returns the deleted volumes that can be undeleted.
func listTrash(ctx context.Context, client *controlsocket.Client) ([]lifecycle.Status, error) {
	entries, err := client.Entries(ctx)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(entries, func(e lifecycle.Status) bool { return e.State != lifecycle.StateTrash }), nil
}
