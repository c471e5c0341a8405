package holdfastcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

func newBackup(g *global) *cobra.Command {
	var volumes bool
	cmd := &cobra.Command{
		Use:   "backup [FILE]",
		Short: "Write the node's state, and optionally the data of its claims, to a file",
		Long: `Writes the node's non-reproducible state to one archive: API objects, keys and
certificates, manifests, settings and the node's identity. The node may be
running or stopped. Images, containers and logs are not included.

--volumes adds the data of the claims, each as of one instant. A btrfs subvolume
is read from a snapshot. For any other volume, the claim's pods are frozen:
briefly if the filesystem can make a reflink copy, and otherwise until the whole
claim has been read. They are thawed even if the command is killed. If a claim
cannot be read, the backup is written without it and the exit code is 1.

The file has mode 0600: anyone who can read it has full access to the node. FILE
may be a directory, by default the current one; the file is then named after the
node's ID and the time.`,
		Example: "  holdfast backup\n  holdfast backup /mnt/usb/node.tar.gz\n  holdfast backup --volumes /mnt/usb",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			in, err := g.open()
			if err == nil {
				err = cli.NeedRoot(cmd)
			}
			if err != nil {
				return err
			}
			file, err := backupFile(in, args, volumes, time.Now())
			if err != nil {
				return err
			}
			ctx, stop := interruptible(cmd)
			defer stop()
			out := newMeter(cmd.OutOrStdout())
			defer out.endLine()
			done, err := backup.Create(ctx, backup.CreateConfig{Instance: in, File: file, Volumes: volumes, Progress: out})
			if err != nil {
				return fmt.Errorf("back up the node in %s: %w", in.Root, err)
			}
			if images := ownImages(cmd, g); len(images) > 0 {
				done.Skipped = append(done.Skipped, "these images, which may be in no registry; keep a copy of each: "+strings.Join(images, ", "))
			}
			return reportBackup(out, file, done)
		},
	}
	cmd.Flags().BoolVar(&volumes, "volumes", false, "include the data of claims")
	return cmd
}

func reportBackup(out *meter, file string, done backup.Created) error {
	for _, note := range done.Skipped {
		out.Step("Skipped: " + note)
	}
	if done.KeyFile != "" {
		out.Step("Restoring this backup needs the key file " + done.KeyFile + ", which is not in it: keep a copy elsewhere.")
	}
	if len(done.Missing) > 0 {
		return fmt.Errorf("%s was written, but lacks the data of these claims:\n%w", file, errors.Join(done.Missing...))
	}
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	out.Step(fmt.Sprintf("Backup complete: %s, %s. It contains keys and Secrets: protect it like the node itself.", file, cli.Size(uint64(info.Size()))))
	return nil
}

// backupFile returns the path of the backup to write.
func backupFile(in *instance.Instance, args []string, volumes bool, now time.Time) (string, error) {
	path := "."
	if len(args) == 1 {
		path = args[0]
	}
	suffix := ".tar.gz"
	if volumes {
		suffix = ".tar.zst"
	}
	info, err := os.Stat(path)
	switch {
	case err == nil && info.IsDir():
		path = filepath.Join(path, "holdfast-"+in.ID+"-"+now.UTC().Format(backup.TimeLayout)+suffix)
	case err == nil && !info.Mode().IsRegular():
		return "", fmt.Errorf("%s is not a regular file or a directory", path)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return "", err
	}
	// Not filepath.Dir, which would turn a missing "new/." into the name of a file.
	if dir, _ := filepath.Split(path); dir != "" {
		if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
			return "", fmt.Errorf("the directory %q does not exist: create it, or mount its disk", dir)
		}
	}
	return filepath.Abs(path)
}
