package holdfastcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

func newBackup(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "backup [FILE]",
		Short: "Write the node's objects, keys, manifests and settings to a file",
		Long: `Writes the node's non-reproducible state to one archive: API objects, keys and
certificates, manifests, settings and the node's identity. The node may be
running or stopped. Images, containers, logs and the contents of volumes are not
included.

The file has mode 0600: anyone who can read it has full access to the node. FILE
may be a directory, by default the current one; the file is then named after the
node's ID and the time.`,
		Example: "  holdfast backup\n  holdfast backup /mnt/usb/node.tar.gz\n  holdfast backup --root-dir /srv/node /mnt/usb",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			in, err := g.open()
			if err == nil {
				err = cli.NeedRoot(cmd)
			}
			if err != nil {
				return err
			}
			file, err := backupFile(in, args, time.Now())
			if err != nil {
				return err
			}
			out := cli.Escape(cmd.OutOrStdout())
			notes, err := backup.Create(cmd.Context(), in, file, func(s string) { fmt.Fprintln(out, s) })
			if err != nil {
				return fmt.Errorf("back up the node in %s: %w", in.Root, err)
			}
			for _, note := range notes {
				fmt.Fprintln(out, "Skipped: "+note)
			}
			info, err := os.Stat(file)
			if err != nil {
				return err
			}
			fmt.Fprintf(out, "Backup complete: %s, %.1f MiB. It contains keys and Secrets: protect it like the node itself.\n", file, float64(info.Size())/(1<<20))
			return nil
		},
	}
}

// backupFile returns the path of the backup to write.
func backupFile(in *instance.Instance, args []string, now time.Time) (string, error) {
	path := "."
	if len(args) == 1 {
		path = args[0]
	}
	info, err := os.Stat(path)
	switch {
	case err == nil && info.IsDir():
		path = filepath.Join(path, fmt.Sprintf("holdfast-%s-%s.tar.gz", in.ID, now.UTC().Format(backup.TimeLayout)))
	case err == nil && !info.Mode().IsRegular():
		return "", fmt.Errorf("%s is not a regular file or a directory", path)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return "", err
	}
	return filepath.Abs(path)
}
