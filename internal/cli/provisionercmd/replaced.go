package provisionercmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// withReplaced adds the data that restores have replaced, and that no pool has. An error becomes a row, because
// the table is needed most when files of the node are damaged.
func (h *host) withReplaced(ctx context.Context, rows []DiskRow, in *instance.Instance) []DiskRow {
	list, err := h.listReplaced(ctx, in)
	if err != nil {
		status := lifecycle.Status{State: lifecycle.StateFailed, Reason: "cannot list the data that restores have replaced: " + err.Error()}
		return append(rows, DiskRow{Name: "trash", Status: status})
	}
	return append(rows, replacedRows(list, rows, in.Holdfast(), time.Now())...)
}

func (h *host) listReplaced(ctx context.Context, in *instance.Instance) ([]claimdata.Replaced, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, pathTimeout, fmt.Errorf("a filesystem with such data did not respond within %s", pathTimeout))
	defer cancel()
	return fscall.Await(ctx, func() ([]claimdata.Replaced, error) {
		gate, err := h.openGate(in)
		if err != nil {
			return nil, err
		}
		return gate.ListReplaced()
	})
}

// replacedRows describes replaced data. others are the other rows, and command runs holdfast for the node.
func replacedRows(list []claimdata.Replaced, others []DiskRow, command shellword.Line, now time.Time) (rows []DiskRow) {
	for _, r := range list {
		reason := fmt.Sprintf("replaced at %s, and retained until about %s", r.Time.Format(time.DateTime), now.Add(r.Left).Format("2006-01-02 15:04"))
		if r.Dir == "" {
			// A disk that has left its claim may have been wiped.
			if !slices.ContainsFunc(others, func(other DiskRow) bool { return other.Device == r.Device && other.Claim == r.Claim }) {
				continue
			}
			reason += " on " + r.Device + ", which is not mounted"
		}
		status := lifecycle.Status{Path: r.Dir, Owner: r.Claim, State: lifecycle.StateTrash, Reason: reason}
		if r.CanBeUndone {
			status.Hint = shellword.Remedyf("%q undoes its last restore", command.Arg("restore").Flag("--undo --claim", r.Claim))
		}
		rows = append(rows, DiskRow{Name: r.Name, Status: status, Replaced: true})
	}
	return rows
}

// wipeReplaced erases the data of a row from replacedRows.
func (h *host) wipeReplaced(cmd *cobra.Command, row DiskRow) error {
	in, err := h.open()
	if err != nil {
		return err
	}
	gate, err := h.openGate(in)
	if err != nil {
		return err
	}
	if err := gate.EraseReplaced(row.Name); err != nil {
		return err
	}
	fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "%q is deleted\n", row.Path)
	return nil
}
