package holdfastcmd

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/cli"
)

// backupFileFlags are the flags that all commands of "holdfast backup-file" have.
type backupFileFlags struct {
	global  *global
	keyFile string
}

// source returns the backup that an argument names. Without the flag, the key file is the node's.
func (f *backupFileFlags) source(cmd *cobra.Command, name string) (archive.Source, error) {
	return backupSource(cmd, name, cmp.Or(f.keyFile, archive.KeyFileOf(f.global.rootDir)))
}

func newBackupFile(g *global) *cobra.Command {
	f := &backupFileFlags{global: g}
	cmd := &cobra.Command{
		Use:   "backup-file",
		Short: "Verify or list a backup, or extract one file from it",
		Long: `Reads a backup or a snapshot without restoring it. These commands need no node,
and change nothing. FILE may be "-", for standard input.`,
		Example: `  holdfast backup-file verify node.tar.zst
  holdfast backup-file list node.tar.zst volumes/shop/db
  holdfast backup-file extract node.tar.zst manifests/web.yaml > web.yaml`,
		Args: cli.NoCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },

		SuggestionsMinimumDistance: 2,
	}
	cmd.PersistentFlags().StringVar(&f.keyFile, "encryption-key-file", "", `key file of an encrypted backup (default the node's, or "<root-dir>/encryption.key")`)
	cmd.AddCommand(newBackupFileVerify(f), newBackupFileList(f), newBackupFileExtract(f))
	return cmd
}

func newBackupFileVerify(f *backupFileFlags) *cobra.Command {
	var format cli.Format
	cmd := &cobra.Command{
		Use:   "verify FILE",
		Short: "Check the checksums of a backup, and show what it contains and omits",
		Long: `Reads the whole backup and checks its checksums. It then shows the volumes whose
data it contains, and all that it omits. -o json prints the backup's index.`,
		Example: "  holdfast backup-file verify node.tar.zst\n  ssh far cat node.tar.zst | holdfast backup-file verify -",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			source, err := f.source(cmd, args[0])
			if err != nil {
				return err
			}
			progress := newMeter(cmd.ErrOrStderr())
			index, err := archive.Verify(cmd.Context(), source, progress)
			progress.endLine()
			if err != nil {
				return err
			}
			if done, err := format.Data(cmd.OutOrStdout(), index); done {
				return err
			}
			return printIndex(cmd.OutOrStdout(), index, format)
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}

func printIndex(w io.Writer, index archive.Index, format cli.Format) error {
	fmt.Fprintf(cli.Escape(w), "The backup is intact: node %s, as of %s, written by Holdfast %s.\n",
		index.Node, index.Created.Local().Format(time.DateTime), index.Holdfast)
	for _, line := range omissionLines(index.Omitted, format != cli.Wide) {
		fmt.Fprintln(w, "Not in the backup: "+cli.Visible(line))
	}

	volumes := index.AllVolumes()
	if len(volumes) > cli.MaxRows && format != cli.Wide {
		var space int64
		for _, v := range volumes {
			space += v.Usage.Space
		}
		fmt.Fprintf(w, "It has %d volumes with %s, which -o wide lists.\n", len(volumes), byteCount(space))
		return nil
	}
	if len(volumes) > 0 {
		headers := []string{"claim", "kind", "size", "files", "path"}
		if format != cli.Wide {
			headers = headers[:4]
		}
		grid := cli.NewGrid(w, headers...)
		for _, v := range volumes {
			cells := []any{v.Claim, string(v.Kind), cli.Size(uint64(v.Usage.Space)), v.Usage.Files, v.Path}
			grid.Row(cells[:len(headers)]...)
		}
		return grid.Flush()
	}
	return nil
}

func newBackupFileList(f *backupFileFlags) *cobra.Command {
	var format cli.Format
	cmd := &cobra.Command{
		Use:   "list FILE [DIR]",
		Short: "List the files in a backup",
		Long: `Lists the files in a backup, or those in its directory DIR. The files of a claim
are in volumes/NAMESPACE/CLAIM, and those of host directories below
volumes/_host. -o wide adds modes, sizes and times.`,
		Example: "  holdfast backup-file list node.tar.zst\n  holdfast backup-file list -o wide node.tar.zst volumes/shop/db",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			source, err := f.source(cmd, args[0])
			if err != nil {
				return err
			}
			var dir string
			if len(args) == 2 {
				dir = args[1]
			}
			return listBackup(cmd, source, dir, format)
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}

// listBackup prints each line as it is read, because a backup may have millions of files.
func listBackup(cmd *cobra.Command, source archive.Source, dir string, format cli.Format) error {
	out := bufio.NewWriter(cmd.OutOrStdout())
	var files []archive.File
	err := archive.List(cmd.Context(), source, dir, func(file archive.File) (err error) {
		switch format {
		case cli.Table:
			_, err = fmt.Fprintln(out, cli.Visible(file.Name))
		case cli.Wide:
			name := file.Name
			if file.Link != "" {
				name += " -> " + file.Link
			}
			_, err = fmt.Fprintf(out, "%s %12d %s %s\n", file.Mode, file.Size, file.Modified.Local().Format(time.DateTime), cli.Visible(name))
		default:
			files = append(files, file)
		}
		return err
	})
	if err == nil {
		_, err = format.Data(out, files)
	}
	errFlush := out.Flush() // The entries before a damaged part are still shown.
	return errors.Join(err, errFlush)
}

func newBackupFileExtract(f *backupFileFlags) *cobra.Command {
	return &cobra.Command{
		Use:   "extract FILE PATH",
		Short: "Write one file of a backup to standard output",
		Long: `Writes the content of the file PATH, as "list" shows it, to standard output. The
rest of the backup is read too, and the exit code is 0 only if it is intact.`,
		Example: "  holdfast backup-file extract node.tar.zst volumes/shop/db/orders.sqlite > orders.sqlite",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if isTerminal(cmd.OutOrStdout()) {
				return errors.New("standard output is a terminal: redirect it to a file or a pipe")
			}
			source, err := f.source(cmd, args[0])
			if err != nil {
				return err
			}
			return archive.ExtractFile(cmd.Context(), source, args[1], cmd.OutOrStdout())
		},
	}
}
