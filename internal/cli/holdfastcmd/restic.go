package holdfastcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/backup/restore"
	"github.com/holdfast-dev/holdfast/internal/backup/upload"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
)

func newRestic(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "restic [--environment-file FILE] [ARGUMENTS]",
		Short: "restic, for this node's backup repository",
		Long: `Runs the bundled restic with the repository, the password and the credentials of
the node's scheduled backups. On a host without them it is plain restic. Flags
of holdfast itself go before "restic". --environment-file, which must come first,
names a file with the credentials of another storage.

The files of a claim are in /holdfast/claims/NAMESPACE/NAME. To restore a whole
claim or the node, use "holdfast restore", which stops the application and
keeps the data that it replaces. "holdfast restore --list" lists the backups.`,
		Example: `  holdfast restic snapshots --path /holdfast/claims/shop/db
  holdfast restic dump --path /holdfast/claims/shop/db latest /holdfast/claims/shop/db/shop.conf
  holdfast restic check --read-data`,
		DisableFlagParsing: true,
		RunE: func(_ *cobra.Command, args []string) error {
			var environmentFile string
			if len(args) > 1 && args[0] == "--environment-file" {
				environmentFile, args = args[1], args[2:]
			}
			return repository.ExecRestic(&instance.Instance{Root: g.rootDir}, environmentFile, args)
		},
	}
}

// upload runs the scheduled backup.
func (f *backupFlags) upload(cmd *cobra.Command, in *instance.Instance) error {
	out := newBriefMeter(cmd.OutOrStdout(), f.format)
	defer out.endLine()
	ctx, stop := interruptible(cmd)
	defer stop()
	done, err := upload.Run(ctx, upload.Config{
		Instance: in, Scheduled: f.scheduled, Check: f.check, Repair: f.repair, UsedFiles: inspect.UsedFiles, Progress: out,
	})
	if f.scheduled {
		return err // the agent reads the rest from the status
	}
	if err != nil {
		return errors.New("the backup has failed: " + withHint(repository.FailureOf(err, in)))
	}
	return reportUpload(out, done, f.check || f.repair)
}

func withHint(f offsite.Failure) string {
	if f.Hint == "" {
		return f.Message
	}
	return f.Message + "; " + string(f.Hint)
}

func reportUpload(out *meter, done upload.Result, mustCheck bool) error {
	status := done.Status
	hasFailed := func(o claimdata.Omission) bool { // The failures follow below.
		return slices.ContainsFunc(status.Parts, func(p offsite.Part) bool {
			return p.Name == cmp.Or(o.Claim, o.Path) && p.Omission() != offsite.Failure{}
		})
	}
	printOmissions(out, "Skipped", slices.DeleteFunc(slices.Clone(done.Omitted), hasFailed))
	if len(done.Prerequisites) > 0 {
		out.Step("Store a copy of these outside this host, for example in a password manager. A restore needs them, and no backup has them:")
		for _, p := range done.Prerequisites {
			out.Step(fmt.Sprintf("  %-34s %s", p.What, p.Where))
		}
		command := shellword.Command("holdfast restore").Flag("--repository", status.Repository).Flag("--password-file", "FILE")
		if done.HasEnvironment {
			command = command.Flag("--environment-file", "FILE")
		}
		out.Step("On a blank host, this restores everything else: " + command.String())
	}
	if f := status.Retention.Failure; f != (offsite.Failure{}) {
		out.Step("Warning: expired backups cannot be removed: " + withHint(f))
	}

	var failures []string
	for _, p := range status.Parts {
		if f := p.Omission(); f != (offsite.Failure{}) {
			failures = append(failures, cli.Visible("it lacks "+p.Name+": "+withHint(f)))
		}
	}
	if f := status.Check.Failure; f != (offsite.Failure{}) {
		failures = append(failures, "the check of the repository has failed: "+withHint(f))
	}
	if mustCheck && !done.Checked {
		failures = append(failures, "the check of the repository was postponed, for the reason above: repeat the command later")
	}
	if len(failures) > 0 {
		return fmt.Errorf("the backup was stored, but:\n%s", strings.Join(failures, "\n"))
	}
	out.Step(fmt.Sprintf("Backup complete: %s added to %s (only new data, compressed).", byteCount(done.Sent), status.Repository))
	return nil
}

// repositoryFlags select a scheduled backup to restore.
type repositoryFlags struct {
	address         string
	passwordFile    string
	environmentFile string
	node            string
	at              string
	latest          bool
	list            bool
	partial         bool

	// opened is the repository that the restore reads, for use in hints.
	opened *nodeconfig.Backups
	// selectedNode is the node of the backup, once that has been found.
	selectedNode string
	// selectedTime is the time of that backup, as --list shows it and --at selects it.
	selectedTime time.Time
	// namesRepository is set if a hint must name the repository to restic, because snapshots have other IDs in a copy of it.
	namesRepository bool
}

func (f *repositoryFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.address, "repository", "", "restore a scheduled backup from the restic repository at this address (default the node's)")
	flags.StringVar(&f.passwordFile, "password-file", "", "file with the password of that repository")
	flags.StringVar(&f.environmentFile, "environment-file", "", "file with the credentials of its storage, as NAME=VALUE lines")
	flags.StringVar(&f.node, "node", "", "ID or name of the node to restore, if the repository has several")
	flags.StringVar(&f.at, "at", "", `restore the last scheduled backup up to this time, such as 2027-01-05 or "2027-01-05 14:30"`)
	flags.BoolVar(&f.latest, "latest", false, "restore the latest scheduled backup")
	flags.BoolVar(&f.list, "list", false, "list the scheduled backups, and restore nothing")
	flags.BoolVar(&f.partial, "partial", false, "restore what is readable of a damaged repository, and name the rest")
	cmd.MarkFlagsMutuallyExclusive("empty", "list", "partial")
	cmd.MarkFlagsRequiredTogether("repository", "password-file")
	cmd.MarkFlagsMutuallyExclusive("empty", "latest", "at")
	cmd.MarkFlagsMutuallyExclusive("empty", "repository")
	cmd.MarkFlagsMutuallyExclusive("empty", "node")
}

func (f *repositoryFlags) isSet() bool { return *f != repositoryFlags{} }

// settings returns the repository that the flags name, or else the node's.
func (f *repositoryFlags) settings(g *global) (_ nodeconfig.Backups, err error) {
	if f.address == "" {
		config, err := nodeconfig.LoadSaved(&instance.Instance{Root: g.rootDir})
		switch {
		case err != nil:
			return nodeconfig.Backups{}, err
		case !config.Backups.IsSet() || f.environmentFile != "":
			return nodeconfig.Backups{}, errors.New("name the repository with --repository and --password-file")
		default:
			return config.Backups, nil
		}
	}

	settings := nodeconfig.Backups{Repository: f.address}
	isLocalPath := !strings.Contains(f.address, ":")
	if isLocalPath {
		settings.Repository, err = filepath.Abs(f.address)
		if err != nil {
			return settings, err
		}
	}
	if err := nodeconfig.CheckRepository(settings.Repository); err != nil {
		return settings, fmt.Errorf("--repository: %w", err)
	}
	settings.PasswordFile, err = filepath.Abs(f.passwordFile)
	if err != nil {
		return settings, err
	}
	if f.environmentFile != "" {
		settings.EnvironmentFile, err = filepath.Abs(f.environmentFile)
	}
	return settings, err
}

func (f *restoreFlags) restoreFromRepository(cmd *cobra.Command, g *global, claims archive.Selection) error {
	flags := &f.repository
	settings, err := flags.settings(g)
	if err != nil {
		return err
	}
	flags.opened = &settings
	// The restore of a whole node may replace the settings that name the node's repository.
	flags.namesRepository = flags.address != "" || len(claims.Only) == 0
	query := catalog.Query{Node: flags.node, Claims: claims.Only, Except: claims.Except, AnyClaim: f.application != ""}
	if cmd.Flags().Changed("at") {
		query.At, err = catalog.ParseTime(flags.at)
		if err != nil {
			return fmt.Errorf("--at: %w", err)
		}
	}

	ctx, stop := interruptible(cmd)
	defer stop()
	if flags.list {
		entries, err := restore.ListRepository(ctx, settings, query, func(warning string) { cmd.PrintErrln(warning) })
		if err != nil {
			return err
		}
		return printBackupList(cmd.OutOrStdout(), entries, f.format)
	}
	return restore.WithRepository(ctx, g.rootDir, settings, query, f.progress, func(source restore.Source) error {
		flags.selectedNode, flags.selectedTime = source.Selected()
		source.KeyFile = f.keyFile
		source.Partial = flags.partial
		return f.restore(cmd, g, source, claims)
	})
}

// restoreCommand returns the command that selects the same backup again.
func (f *repositoryFlags) restoreCommand(in *instance.Instance) shellword.Line {
	command := in.Holdfast("restore").Flag("--repository", f.opened.Repository).Flag("--password-file", f.opened.PasswordFile)
	if file := f.opened.EnvironmentFile; file != "" {
		command = command.Flag("--environment-file", file)
	}
	return command.Flag("--node", f.selectedNode).Flag("--at", catalog.FormatTime(f.selectedTime))
}

// copyCommand returns the command that copies files of the selected repository into the new directory DIR.
// args are a result of [restic.CopyArgs].
func (f *repositoryFlags) copyCommand(in *instance.Instance, args []string) shellword.Line {
	command := in.Holdfast("restic")
	if f.namesRepository {
		if file := f.opened.EnvironmentFile; file != "" {
			command = command.Flag("--environment-file", file)
		}
		command = command.Flag("--repo", f.opened.Repository).Flag("--password-file", f.opened.PasswordFile)
	}
	for _, arg := range args {
		if arg == "--include" {
			command = command.Flag("--include")
		} else {
			command = command.Arg(arg)
		}
	}
	return command.Flag("--target", "DIR")
}

// copyVolumeCommand is copyCommand for all files of a volume.
func (f *repositoryFlags) copyVolumeCommand(in *instance.Instance, p archive.Part) shellword.Line {
	return f.copyCommand(in, restic.CopyArgs(fmt.Sprintf("%.8s", p.ResticSnapshot), catalog.VolumePath(p.Name), true))
}

// withNestedHint adds the remedies for a path that is backed up only as a part of a host directory.
func (f *repositoryFlags) withNestedHint(err error, in *instance.Instance) error {
	nested, ok := errors.AsType[*restore.NestedError](err)
	if !ok {
		return err
	}
	return fmt.Errorf("%w\nTo copy it into a new directory: %s\n"+
		"To see what a restore of the whole directory would replace, use %s",
		err, f.copyCommand(in, nested.ResticArgs), shellword.Command("").Flag("--claim", nested.Outer).Flag("--overwrite --dry-run"))
}

// printBackupList prints scheduled backups, with their times in the form of --at.
func printBackupList(out io.Writer, entries []catalog.Entry, format cli.Format) error {
	if done, err := format.Data(out, entries); done {
		return err
	}
	grid := cli.NewGrid(out, "time", "age", "node", "node id", "volumes")
	for _, e := range entries {
		volumes := strconv.Itoa(len(e.Volumes))
		if format == cli.Wide {
			volumes = strings.Join(e.Volumes, ",")
		}
		if len(e.Expired) > 0 {
			volumes += fmt.Sprintf(" (%d expired)", len(e.Expired))
		}
		if len(e.Missing) > 0 {
			volumes += " (partial: lacks " + strings.Join(e.Missing, ", ") + ")"
		}
		grid.Row(catalog.FormatTime(e.Time), cli.Age(e.Time, time.Now()), e.Node, e.ID, volumes)
	}
	return grid.Flush()
}
