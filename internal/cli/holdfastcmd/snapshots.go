package holdfastcmd

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// A snapshotRow is one snapshot in the output of "holdfast snapshots".
type snapshotRow struct {
	File     string    `json:"file"`
	Bytes    int64     `json:"bytes"`
	Created  time.Time `json:"created,omitzero"`
	ID       string    `json:"id,omitempty"` // of the node that wrote it
	Holdfast string    `json:"holdfast,omitempty"`
	Objects  int       `json:"objects"`
	Error    string    `json:"error,omitempty"`
}

func newSnapshots(g *global) *cobra.Command {
	var format cli.Format
	cmd := &cobra.Command{
		Use:   "snapshots",
		Short: "List and verify the backups that the node wrote automatically",
		Long: `Lists the node's snapshots, newest first, and verifies their checksums. A snapshot
is a backup without the data of claims. The node may be stopped.

OBJECTS counts workloads, Services, ConfigMaps, Secrets, claims and custom
resources outside kube-system. A sudden drop shows where they were lost.`,
		Example: "  holdfast snapshots\n  holdfast snapshots -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			in, err := openAsRoot(cmd, g)
			if err != nil {
				return err
			}
			snapshots, err := nodesnapshot.List(in)
			if err != nil {
				return err
			}
			return printSnapshots(cmd.OutOrStdout(), in, snapshots, format)
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}

func printSnapshots(out io.Writer, in *instance.Instance, snapshots []nodesnapshot.Snapshot, format cli.Format) error {
	rows := make([]snapshotRow, len(snapshots))
	for i, s := range snapshots {
		rows[i] = snapshotRow{File: s.Path, Bytes: s.Size, Created: s.Created, ID: s.ID, Holdfast: s.Holdfast, Objects: s.Objects}
		if s.Err != nil {
			rows[i].Error = s.Err.Error()
		}
	}
	if done, err := format.Data(out, rows); done {
		return err
	}
	if len(rows) == 0 {
		fmt.Fprintf(cli.Escape(out), "No snapshots in %s.\n", nodesnapshot.Dir(in))
		return nil
	}
	headers := []string{"file", "age", "size", "objects", "state", "version", "error"}
	if format != cli.Wide {
		headers = headers[:5]
	}
	grid := cli.NewGrid(out, headers...)
	for _, r := range rows {
		state := "intact"
		switch {
		case r.Error != "":
			state = "unreadable"
		case r.ID != in.ID:
			state = "of another node"
		}
		cells := []any{r.File, cli.Age(r.Created, time.Now()), cli.Size(uint64(r.Bytes)), r.Objects, state, r.Holdfast, r.Error}
		grid.Row(cells[:len(headers)]...)
	}
	return grid.Flush()
}
