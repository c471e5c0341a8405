package holdfastcmd

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/restore"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func newBackupList(g *global) *cobra.Command {
	var format cli.Format
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the backups in the node's repository",
		Long: `Lists the scheduled backups, with their times as "holdfast restore --at" accepts
them. For another repository than the node's, use "holdfast restore --list".

To write a backup to a file that is named "list" or "ls", write ./list or ./ls.`,
		Example:           "  holdfast backup list\n  holdfast backup list -o wide   # with the names of the volumes",
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			in, err := openAsRoot(cmd, g)
			if err != nil {
				return err
			}
			config, err := nodeconfig.LoadSaved(in)
			if err != nil {
				return err
			}
			if !config.Backups.IsSet() {
				return errors.New(`the node has no scheduled backups: set backups.repository in its configuration; ` +
					`"holdfast snapshots" lists its local snapshots, which lack the data of volumes`)
			}

			ctx, stop := interruptible(cmd)
			defer stop()
			entries, err := restore.ListRepository(ctx, config.Backups, catalog.Query{}, func(warning string) { cmd.PrintErrln(warning) })
			if err != nil {
				return err
			}
			return printBackupList(cmd.OutOrStdout(), entries, format)
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}
