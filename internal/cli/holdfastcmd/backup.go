package holdfastcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/backupfile"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
)

// standardStream is the name of a backup that is written to standard output or read from standard input.
const standardStream = "-"

// claimFlags are the values of --claim (only) and --exclude-claim (except).
type claimFlags struct{ only, except []string }

func (f *claimFlags) selection() (archive.Selection, error) {
	only, err := volumeKeys(f.only)
	if err != nil {
		return archive.Selection{}, fmt.Errorf("--claim: %w", err)
	}
	except, err := volumeKeys(f.except)
	if err != nil {
		return archive.Selection{}, fmt.Errorf("--exclude-claim: %w", err)
	}
	return archive.Selection{Only: only, Except: except}, nil
}

// backupFlags are the flags of "holdfast backup".
type backupFlags struct {
	volumes bool
	claims  claimFlags
	format  cli.Format

	now    bool
	check  bool
	repair bool
	// scheduled is set when the agent runs the command for a scheduled backup.
	scheduled bool
}

func newBackup(g *global) *cobra.Command {
	var f backupFlags
	cmd := &cobra.Command{
		Use:   "backup [FILE | - | --now]",
		Short: "Back the node up to its repository now, or to a file",
		Long: `--now runs the scheduled backup to the node's repository, which the section
"backups" of its configuration names. --repair reads the whole repository, drops
its damaged data, and uploads again what the node still has.

Otherwise it writes the node's non-reproducible state to one archive: API
objects, keys and certificates, manifests, settings and the node's identity. The
node may be running or stopped. Images, containers and logs are not included.

--volumes adds the claims and host directories that a scheduled backup would
have. Their pods may be frozen meanwhile, and are thawed even if the command is
killed.

If FILE contains data that is missing from the new backup, both backups are kept.
The command adds the time to the name of one of them, and says which.

The file has mode 0600: anyone who can read it has full access to the node. FILE
may be a directory, by default the current one; the file is then named after the
node's ID and the time. With "-", the backup is written to standard output.

If a backup omits data that you have not excluded, the command saves the rest,
names that data, and exits with 1. It also exits with 1 if the check of the
repository fails.`,
		Example: `  holdfast backup --now
  holdfast backup --volumes /mnt/usb/node.tar.zst
  holdfast backup --exclude-claim media/films /mnt/usb
  holdfast backup --volumes - | ssh far 'cat > node.tar.zst'`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, g, args) },
	}
	flags := cmd.Flags()
	flags.BoolVar(&f.volumes, "volumes", false, "include the data of claims and host directories")
	flags.StringArrayVar(&f.claims.only, "claim", nil, "include the data of only this claim, as [NAMESPACE/]NAME, or of this host directory; can be repeated")
	flags.StringArrayVar(&f.claims.except, "exclude-claim", nil, "include all data but that of this claim or host directory; can be repeated")
	flags.BoolVar(&f.now, "now", false, "run the scheduled backup to the node's repository")
	flags.BoolVar(&f.check, "check", false, "with --now, also check the repository, as the node does weekly")
	flags.BoolVar(&f.repair, "repair", false, "with --now, first repair the repository, without changing any snapshot")
	flags.StringVarP((*string)(&f.format), "output", "o", "", `"wide" lists every step, and each omission on its own line`)
	flags.BoolVar(&f.scheduled, "scheduled", false, "run as the agent's child")
	flags.Lookup("scheduled").Hidden = true
	cmd.MarkFlagsMutuallyExclusive("now", "claim", "exclude-claim")
	cmd.MarkFlagsMutuallyExclusive("now", "volumes")
	completeFlags(cmd, g.completeClaims, "claim", "exclude-claim")
	cmd.AddCommand(newBackupList(g))
	// Cobra would otherwise complete only the subcommand, and no file.
	cmd.ValidArgsFunction = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault)
	return cmd
}

func (f *backupFlags) run(cmd *cobra.Command, g *global, args []string) error {
	if f.format != cli.Table && f.format != cli.Wide {
		return fmt.Errorf(`--output %q: want wide; to name the backup's file, give it as the argument`, f.format)
	}
	in, err := openAsRoot(cmd, g)
	if err != nil {
		return err
	}
	switch {
	case f.now && len(args) > 0:
		return errors.New("--now backs up to the node's repository, and takes no file")
	case f.now || f.scheduled:
		return f.upload(cmd, in)
	case f.repair:
		return errors.New("--repair needs --now")
	case f.check:
		return errors.New(`--check needs --now; "holdfast backup-file verify FILE" checks a file`)
	}

	claims, err := f.claims.selection()
	if err != nil {
		return err
	}
	selectsClaims := len(claims.Only)+len(claims.Except) > 0
	cfg := backupfile.Config{Instance: in, Volumes: f.volumes || selectsClaims, Claims: claims, UsedFiles: inspect.UsedFiles}

	out := newBriefMeter(cmd.OutOrStdout(), f.format)
	if len(args) == 1 && args[0] == standardStream {
		if isTerminal(cmd.OutOrStdout()) {
			return errors.New("standard output is a terminal: redirect it to a file or a pipe")
		}
		cfg.Output = cmd.OutOrStdout()
		out = newBriefMeter(cmd.ErrOrStderr(), f.format)
	} else {
		if err := checkDestination(cmd.Context(), args); err != nil {
			return err
		}
		cfg.File, err = backupFile(in, args, cfg.Volumes, time.Now())
		if err != nil {
			return err
		}
	}
	defer out.endLine()
	cfg.Progress = out
	cfg.Images = importedImages(cmd, g, in)

	ctx, stop := interruptible(cmd)
	defer stop()
	done, err := backupfile.Create(ctx, cfg)
	if err != nil {
		return fmt.Errorf("back up the node in %s: %w", in.Root, err)
	}
	return reportBackup(out, done)
}

// openAsRoot returns the node of a command that needs root.
func openAsRoot(cmd *cobra.Command, g *global) (*instance.Instance, error) {
	in, err := g.open()
	if err != nil {
		return nil, err
	}
	return in, cli.NeedRoot(cmd)
}

func reportBackup(out *meter, done backupfile.Created) error {
	isMissing := func(o claimdata.Omission) bool { return o.Missing } // The error below names those.
	printOmissions(out, "Skipped", slices.DeleteFunc(slices.Clone(done.Omitted), isMissing))
	if done.KeyFile != "" {
		out.Step("Restoring this backup needs the key file " + done.KeyFile + ", which is not in it: keep a copy elsewhere.")
	}
	if done.Former != "" {
		out.Step(fmt.Sprintf("The earlier backup is retained as %s, because %s. Remove it once you no longer need it.", done.Former, done.Why))
	}

	written := cmp.Or(done.File, "standard output")
	if missing := done.Missing(); len(missing) > 0 {
		var lines []string
		for _, o := range missing {
			lines = append(lines, "it lacks "+cli.Visible(o.String()))
		}
		return fmt.Errorf("%s was written, but is incomplete:\n%s", written, strings.Join(lines, "\n"))
	}
	if done.File != "" {
		info, err := os.Stat(done.File)
		if err != nil {
			return err
		}
		written += ", " + cli.Size(uint64(info.Size()))
		if path, err := filepath.Abs(done.File); err == nil && container.IsDisposable(path) {
			out.Step("Warning: " + path + ` is on no volume, and is erased with this container: copy it out with "docker cp"`)
		}
	}
	out.Step("Backup complete: " + written + ". It contains keys and Secrets: protect it like the node itself.")
	return nil
}

// destinationTimeout is how long the destination of a backup may take to respond. Its disks may have to spin up first.
const destinationTimeout = time.Minute

// checkDestination returns an error if the path in args, or else the working directory, is on a hung share.
func checkDestination(ctx context.Context, args []string) error {
	path, err := filepath.Abs(filepath.Join(args...))
	if err != nil {
		return err
	}
	if err := presence.NewProber(destinationTimeout).CheckResponds(ctx, path); err != nil {
		return fmt.Errorf("write to %s: %w", path, err)
	}
	return nil
}

// backupFile returns the path of the backup to write, without symlinks.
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
		path = filepath.Join(path, "holdfast-"+in.ID+"-"+now.UTC().Format(archive.TimeLayout)+suffix)
	case err == nil && !info.Mode().IsRegular():
		return "", fmt.Errorf(`%s is not a regular file or a directory; to write to standard output, name "-"`, path)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return "", err
	case err != nil:
		if target, err := os.Readlink(path); err == nil {
			return "", fmt.Errorf("%s is a link to %s, which does not exist: mount its disk, or name that file", path, target)
		}
	}
	// filepath.Dir is not used here, because it would turn a missing "new/." into the name of a file.
	if dir, _ := filepath.Split(path); dir != "" {
		if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
			return "", fmt.Errorf("the directory %q does not exist: create it, or mount its disk", dir)
		}
	}
	path, err = filepath.Abs(path)
	return fspath.Real(path), err
}
