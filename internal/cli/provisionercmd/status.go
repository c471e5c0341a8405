package provisionercmd

import (
	"cmp"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/provisioner/controlsocket"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

func newStatus(name string, client *controlsocket.Client) *cobra.Command {
	var format cli.Format
	cmd := &cobra.Command{
		Use:     "status",
		Short:   "Show every entry of the discovery directories, with its state and the reason",
		Example: "  " + name + " status -o wide   # with claims and last wipes",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			entries, err := client.Entries(cmd.Context())
			if err != nil {
				return err
			}
			warnings, err := client.Warnings(cmd.Context())
			if err != nil {
				return err
			}
			printWarnings(cmd, warnings)
			// Scripts read each element of the other formats as an entry.
			if format == cli.Table || format == cli.Wide {
				empty, err := client.EmptyClasses(cmd.Context())
				if err != nil {
					return err
				}
				entries = append(entries, empty...)
			}
			if len(entries) == 0 {
				cmd.PrintErrln("No entries: the discovery directories are empty, or the provisioner is waiting for its Node. See its log.")
			}
			return printEntries(cmd.OutOrStdout(), entries, format)
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}

func printEntries(w io.Writer, entries []lifecycle.Status, format cli.Format) error {
	if done, err := format.Data(w, entries); done {
		return err
	}
	heads := []string{"path", "class", "size", "state", "volume"}
	if format == cli.Wide {
		heads = append(heads, "claim", "last wipe")
	}

	grid := cli.NewGrid(w, append(heads, "why")...)
	for _, e := range entries {
		var size, wipe string
		if e.Bytes > 0 {
			size = localpv.Capacity(e.Bytes).String()
		}
		if e.LastWipe != nil {
			wipe = e.LastWipe.Method + ", " + cli.Age(e.LastWipe.Started, time.Now()) + " ago"
		}
		row := []any{e.Path, e.Class, size, e.State, e.PV}
		if format == cli.Wide {
			row = append(row, cmp.Or(e.Claim, e.Owner), wipe)
		}
		grid.Row(append(row, e.Explain())...)
	}
	return grid.Flush()
}
