package holdfastcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/apps"
	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/restore"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/supervisor"
)

// restoreFlags are the flags of "holdfast restore".
type restoreFlags struct {
	empty       bool
	newIdentity bool
	overwrite   bool
	keepVolumes bool
	dryRun      bool
	undo        bool
	yes         bool
	application string
	format      cli.Format
	claims      claimFlags
	keyFile     string
	repository  repositoryFlags

	// progress prints the steps of the repository and of the restore.
	progress *meter
	// confirm is nil if no operator is asked before an erasure.
	confirm restore.Confirm
	// ask is nil if no operator is asked before the restore of a part of an application.
	ask func(ctx context.Context, question string) error
	// data is what --application selects.
	data coverage.ApplicationData
	// wouldErase indicates that a dry run has found an erasure.
	wouldErase bool
}

func newRestore(g *global) *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "restore (FILE | - | --repository ADDRESS | --latest | --at TIME | --list | --undo | --empty)",
		Short: "Restore a node, an application or claims from a repository, a backup file or a snapshot",
		Long: `Restores a backup or a snapshot into an empty root directory, or over the state
of a stopped node. With "-", it is read from standard input. Nothing is changed
until the archive is verified and every claim is checked; --dry-run stops there.
The manifests are restored where they are. Other files next to them are restored
only if they are missing, or with --overwrite. The replaced files are moved to
replaced-TIME in the root directory.

--repository and --password-file restore a scheduled backup on any host: the
latest, or with --at an earlier one. On a node that has the repository in its
configuration, --latest or --at is enough.

An existing node keeps its ID and subnet. A new node takes them from the backup.
To run a test copy on the same host as the original, add --new-identity. The last
line of the output is the command that starts the node with its configuration.

A backup with volumes restores the data of its claims too. If one of them has
data on this host, nothing is restored without --keep-volumes or --overwrite.

--application restores the data of one application, and --claim that of single
claims or host directories. The node stops the applications that use the data,
swaps it, and starts them again, while all others serve. A claim that is missing
is created. If the backup has only some of an application's volumes, the command
names them first. If a volume has moved since, it also asks on a terminal.

Data that is replaced goes to the trash, and --undo brings it back. If there is
no space to keep it, the command asks on a terminal, and otherwise needs --yes.

--partial exits with 1 if a file is damaged, and replaces only data that can stay
in the trash.`,
		Example: `  holdfast restore --repository s3:https://s3.example.com/edge-1 --password-file pw --environment-file s3.env
  holdfast restore --list
  holdfast restore --latest --application shop --overwrite
  holdfast restore --undo --application shop
  holdfast restore --at "2027-01-05 14:00" --claim shop/db --overwrite
  holdfast restore holdfast-3f9a1c-20270102T150405Z.tar.gz
  holdfast restore --dry-run --overwrite node.tar.zst
  ssh far cat node.tar.zst | holdfast restore -
  holdfast restore --root-dir /srv/trial --new-identity node.tar.zst
  holdfast restore --empty`,
		Args: func(_ *cobra.Command, args []string) error {
			if (f.format == cli.JSON || f.format == cli.YAML) && !f.repository.list {
				return fmt.Errorf("--output %s needs --list", f.format)
			}
			selectsBackup := len(args) > 0 || f.repository != repositoryFlags{partial: f.repository.partial}
			if f.undo && selectsBackup {
				return errors.New("--undo reads no backup: select the restore with --application or --claim, or with neither for the last one")
			}
			want := 1
			if f.empty || f.undo || f.repository.isSet() {
				want = 0
			}
			if len(args) != want {
				return errors.New("name one backup, or give --empty; or, for a scheduled backup, give --repository, --latest or --at, and no file; " +
					"--application or --claim selects what to restore")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, g, args) },
	}
	flags := cmd.Flags()
	flags.BoolVar(&f.empty, "empty", false, "move the store aside and start with an empty one")
	flags.BoolVar(&f.newIdentity, "new-identity", false, "discard the backup's ID and subnet; the first start chooses new ones")
	flags.BoolVar(&f.overwrite, "overwrite", false, "replace the data that claims and host directories have by that of the backup")
	flags.BoolVar(&f.keepVolumes, "keep-volumes", false, "keep the data that claims have, and restore only the other claims")
	flags.BoolVar(&f.dryRun, "dry-run", false, "check everything and show what would happen, but change nothing")
	flags.BoolVar(&f.undo, "undo", false, "bring back the data that the last restore or import has replaced")
	flags.BoolVar(&f.yes, "yes", false, "ask no question: erase the present data if the disk is too full to keep it, and restore even a part of an application")
	flags.StringArrayVar(&f.claims.only, "claim", nil, "restore only the data of this claim, as [NAMESPACE/]NAME, or of this host directory; can be repeated")
	flags.StringArrayVar(&f.claims.except, "exclude-claim", nil, "restore everything but the data of this claim or host directory; can be repeated")
	flags.StringVar(&f.keyFile, "encryption-key-file", "", `key file of an encrypted backup, which the restored node goes on using (default the node's, or "<root-dir>/encryption.key")`)
	flags.StringVar(&f.application, "application", "", "restore only the data of this application of the running node")
	flags.VarP(&f.format, "output", "o", `output format of --list; for a restore, "wide" lists every step`)
	f.repository.add(cmd)
	completeFlags(cmd, g.completeClaims, "claim", "exclude-claim")
	completeFlags(cmd, g.completeApplications, "application")
	for _, other := range []string{"empty", "claim", "keep-volumes", "new-identity"} {
		cmd.MarkFlagsMutuallyExclusive("application", other)
	}
	for _, other := range []string{"empty", "keep-volumes", "new-identity", "encryption-key-file"} {
		cmd.MarkFlagsMutuallyExclusive("undo", other)
	}
	cmd.MarkFlagsMutuallyExclusive("empty", "encryption-key-file")
	cmd.MarkFlagsMutuallyExclusive("empty", "dry-run")
	cmd.MarkFlagsMutuallyExclusive("empty", "new-identity", "claim")
	cmd.MarkFlagsMutuallyExclusive("empty", "exclude-claim")
	cmd.MarkFlagsMutuallyExclusive("empty", "overwrite", "keep-volumes")
	cmd.MarkFlagsMutuallyExclusive("claim", "keep-volumes")
	return cmd
}

func (f *restoreFlags) run(cmd *cobra.Command, g *global, args []string) error {
	if err := cli.NeedRoot(cmd); err != nil {
		return err
	}
	if f.empty {
		if err := stopIfStoreDamaged(cmd, g); err != nil {
			return err
		}
		return emptyStore(cmd, g)
	}
	claims, err := f.selection(cmd, g)
	if err != nil {
		return err
	}
	f.progress = newBriefMeter(cmd.OutOrStdout(), f.format)
	if len(claims.Only) > 0 { // The owner has chosen a few volumes, and wants to see what becomes of each.
		f.progress = newMeter(cmd.OutOrStdout())
	}
	defer f.progress.endLine()
	switch {
	case f.dryRun:
		f.confirm = func(context.Context, []string) error {
			f.wouldErase = true
			return nil
		}
	case f.yes:
		f.confirm = acceptErasures
	default:
		f.askOperator(cmd, slices.Contains(args, standardStream))
	}
	if f.undo {
		return f.withClaims(cmd, g, func(ctx context.Context, cfg restore.ClaimConfig) error { return f.undoRestore(ctx, cfg, claims) })
	}
	if f.repository.isSet() {
		err := f.restoreFromRepository(cmd, g, claims)
		return f.repository.withNestedHint(err, &instance.Instance{Root: g.rootDir})
	}
	source, err := backupSource(cmd, args[0], f.keyFile)
	if err != nil {
		return err
	}
	if _, err := os.Stat(source.File); source.File != "" && errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w; to restore an application from a scheduled backup, use --application NAME --latest", err)
	}
	return f.restore(cmd, g, restore.Source{Source: source}, claims)
}

// askOperator makes the restore ask its questions, if it runs on a terminal.
func (f *restoreFlags) askOperator(cmd *cobra.Command, inputIsData bool) {
	out := cmd.OutOrStdout()
	in := operatorInput(cmd, out, inputIsData)
	if in == nil {
		return
	}
	f.confirm = askBeforeErasing(in, out)
	f.ask = func(ctx context.Context, question string) error {
		return requireYes(ctx, in, out, question, errors.New("the restore was not confirmed, and no data was changed"))
	}
}

// selection returns the claims and host directories that the flags select.
func (f *restoreFlags) selection(cmd *cobra.Command, g *global) (s archive.Selection, err error) {
	s, err = f.claims.selection()
	if err != nil {
		return s, err
	}
	if cmd.Flags().Changed("application") {
		f.data, err = f.applicationData(cmd, g)
		if err != nil {
			return s, fmt.Errorf("--application: %w", err)
		}
		s.Only = slices.Clone(f.data.Own)
		s.Except = slices.DeleteFunc(s.Except, f.isShared)
	}
	if len(s.Only) == 0 {
		return s, nil
	}

	for _, name := range s.Except {
		if err := f.checkExclusion(name, s.Only); err != nil {
			return s, fmt.Errorf("--exclude-claim: %w", err)
		}
	}
	s.Only = slices.DeleteFunc(s.Only, func(name string) bool { return slices.Contains(s.Except, name) })
	if len(s.Only) == 0 {
		return s, errors.New("--exclude-claim leaves nothing to restore")
	}
	return s, nil
}

// applicationData returns what --application selects, and names the places that it leaves to other applications.
func (f *restoreFlags) applicationData(cmd *cobra.Command, g *global) (data coverage.ApplicationData, _ error) {
	in, err := g.open()
	if err != nil {
		return data, err
	}
	data, err = restore.VolumesOfApplication(cmd.Context(), in, f.application)
	if err != nil {
		return data, err
	}
	for _, p := range data.Shared {
		remedy := fmt.Sprintf("To select it, use %s", shellword.Line{}.Flag("--claim", p.Volume))
		if p.SubPath != "" {
			// --claim would also take back the subPaths of all other applications.
			remedy = fmt.Sprintf("To restore it, mount it with readOnly in %s, or remove that mount, and repeat this command", p.Application)
		}
		fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "%s is left out, because application %s uses it too. %s\n", p, p.Application, remedy)
	}
	if len(data.Own) == 0 {
		return data, fmt.Errorf("application %s has neither claims nor host directories of its own", f.application)
	}
	return data, nil
}

// isShared reports whether the restore of an application leaves all of a volume to other applications.
func (f *restoreFlags) isShared(volume string) bool {
	return !slices.Contains(f.data.Own, volume) && slices.ContainsFunc(f.data.Shared, func(p coverage.SharedPlace) bool { return p.Volume == volume })
}

// checkExclusion accepts one of the selected volumes, or an existing path inside a selected host directory.
func (f *restoreFlags) checkExclusion(name string, selected []string) error {
	if slices.Contains(selected, name) {
		return nil
	}
	isInside := slices.ContainsFunc(selected, func(dir string) bool { return fspath.Below(name, dir) })
	if !isInside || f.undo { // An undo brings back all that the restore of a volume has replaced.
		return fmt.Errorf("%s is not one of %s", name, strings.Join(selected, ", "))
	}
	// A misspelled path would protect nothing.
	_, err := os.Lstat(name)
	return err
}

// volumeKeys is claimKeys for a list that may also have the absolute paths of host directories.
func volumeKeys(names []string) ([]string, error) {
	keys, err := claimKeys(slices.DeleteFunc(slices.Clone(names), filepath.IsAbs))
	for _, name := range names {
		if dir := filepath.Clean(name); filepath.IsAbs(dir) && !slices.Contains(keys, dir) {
			keys = append(keys, dir)
		}
	}
	return keys, err
}

func (f *restoreFlags) restore(cmd *cobra.Command, g *global, source restore.Source, claims archive.Selection) error {
	if len(claims.Only) > 0 {
		return f.withClaims(cmd, g, func(ctx context.Context, cfg restore.ClaimConfig) error {
			return f.restoreClaims(ctx, cfg, source, claims)
		})
	}
	if !f.dryRun {
		if err := stopIfStoreDamaged(cmd, g); err != nil {
			return err
		}
	}
	return f.restoreNode(cmd, g, source, claims.Except)
}

// backupSource returns the backup that an argument names.
func backupSource(cmd *cobra.Command, name, keyFile string) (archive.Source, error) {
	switch {
	case name == "":
		return archive.Source{}, errors.New("the name of the backup is empty")
	case name != standardStream:
		return archive.Source{File: name, KeyFile: keyFile}, nil
	case isTerminal(cmd.InOrStdin()):
		return archive.Source{}, errors.New("standard input is a terminal: redirect it from a file or a pipe")
	default:
		return archive.Source{Input: cmd.InOrStdin(), KeyFile: keyFile}, nil
	}
}

func (f *restoreFlags) dryRunEnd() string {
	const end = "This was a dry run: the restore is possible, and nothing was changed."
	if f.wouldErase {
		return end + " The restore would erase the data named above, and that cannot be undone."
	}
	return end
}

func (f *restoreFlags) restoreNode(cmd *cobra.Command, g *global, source restore.Source, exclude []string) error {
	ctx, stop := interruptible(cmd)
	defer stop()
	out := f.progress
	cfg := restore.NodeConfig{
		Source:      source,
		RootDir:     g.rootDir,
		NewIdentity: f.newIdentity,
		Exclude:     exclude,
		DryRun:      f.dryRun,
		UsedFiles:   inspect.UsedFiles,
		RecordGone: func(stateDir string, dirs []string) error {
			return apps.RecordGone(stateDir, apikinds.NewParser(), dirs)
		},
		Confirm:  f.confirm,
		Progress: out,
	}
	switch {
	case f.overwrite:
		cfg.Conflict = claimdata.Overwrite
	case f.keepVolumes:
		cfg.Conflict = claimdata.Preserve
	}
	done, err := restore.Node(ctx, cfg)
	out.endLine()
	if err != nil {
		return fmt.Errorf("restore the node in %s: %w", g.rootDir, err)
	}

	printOmissions(out, "Not in the backup", done.Index.Missing())
	for _, file := range done.MissingFiles {
		out.Step(fmt.Sprintf("Not in the backup: %s, which %s names: put your copy there before you start the node", file.Where, file.What))
	}
	for _, path := range done.MissingMounts {
		out.Step(fmt.Sprintf("Not restored: %s, which a pod mounts read-only: put your copy there before you start the node", path))
	}
	if len(done.GoneDirectories) > 0 {
		out.Step(fmt.Sprintf("Not restored: %s, which pods wrote, and which this host no longer has. Their applications wait until you move the data back or correct their files.",
			brief.List(done.GoneDirectories, ", ")))
	}
	if len(done.RemovedManifests) > 0 {
		out.Step("Not in the backup: these manifests, which the restore sets aside: " + brief.List(done.RemovedManifests, ", "))
	}
	if len(done.LeftManifests) > 0 {
		out.Step(fmt.Sprintf("Not restored: these differ from the backup, and are left unchanged in %s: %s", done.Start.ManifestDir, brief.List(done.LeftManifests, ", ")))
		out.Step("  Only --overwrite replaces files that are no manifests. It skips symlinks, the volumes of pods, each directory with a file that the backup does not have, " +
			"and a file such as app.db if the backup does not have the app.db-wal next to it.")
	}
	if len(done.Accounts) > 0 {
		out.Step("These accounts have access to the restored node: " + strings.Join(done.Accounts, ", ") +
			". If you have revoked one of them since the backup, revoke it again.")
	}
	if moved := done.MovedKey; moved.To != "" {
		out.Step(fmt.Sprintf("Warning: the encryption key was in %s, and the restored node has it in %s. "+
			"To keep it elsewhere, move that file, and set security.encryptionKeyFile.", moved.From, moved.To))
	}
	for _, s := range done.Substitutions {
		out.Step(fmt.Sprintf("Warning: this host has no %s, so the restored node's %s is %s. Its backups fail without that file. "+
			"If the file is temporary, copy it to a permanent place, and change that setting in %s.", s.From, s.Setting, s.To, done.Start.Config))
	}
	for _, line := range f.olderData(done.Index, archive.Selection{Except: slices.Concat(exclude, done.Retained)}) {
		out.Step(line)
	}
	in := &instance.Instance{Root: done.Root}
	for _, claim := range exclude {
		out.Step("Not restored: the data of " + claimdata.Describe(claim) + ", which is excluded")
		// The hint names this exact backup, because --latest would select a newer backup of the restored node.
		if f.repository.isSet() {
			out.Step("  To restore it later: " + f.repository.restoreCommand(in).Flag("--claim", claim).String())
		}
	}
	var restoreCommand shellword.Line
	switch {
	case f.repository.isSet():
		restoreCommand = f.repository.restoreCommand(in)
	case source.File != "":
		restoreCommand = in.RestoreCommand().Arg(source.File)
	}
	for _, left := range done.LeftHostPaths {
		out.Step(fmt.Sprintf("Not restored: the host %s: %v", left.Volume.Label(), left.Cause))
		out.Step("  To restore it: " + cmp.Or(restoreCommand, in.RestoreCommand().Arg("FILE")).Flag("--claim", left.Name).Flag("--overwrite").String())
		if f.repository.isSet() {
			out.Step("  To copy its files elsewhere: " + f.repository.copyVolumeCommand(in, left.Part).String())
		}
	}
	if f.dryRun {
		out.Step(f.dryRunEnd())
		return nil
	}
	f.printRestored(cli.Escape(cmd.OutOrStdout()), in, restoreCommand, done)
	return nil
}

// withClaims runs a restore or an undo of some claims, which a signal interrupts.
func (f *restoreFlags) withClaims(cmd *cobra.Command, g *global, run func(context.Context, restore.ClaimConfig) error) error {
	in, err := g.open()
	if err != nil {
		return err
	}
	ctx, stop := interruptible(cmd)
	defer stop()
	return run(ctx, restore.ClaimConfig{Instance: in, Application: f.application, Data: f.data, DryRun: f.dryRun, Confirm: f.confirm, Progress: f.progress})
}

func (f *restoreFlags) restoreClaims(ctx context.Context, cfg restore.ClaimConfig, source restore.Source, selection archive.Selection) error {
	claims, out := selection.Only, cfg.Progress
	cfg.Overwrite = f.overwrite
	cfg.AnyClaim = f.application != ""
	cfg.Exclude = selection.Except
	cfg.UndoCommand = f.undoCommand(cfg.Instance, claims).String()
	if f.application != "" {
		cfg.Review = func(ctx context.Context, index archive.Index) error {
			return f.reviewApplication(ctx, cfg, index, selection)
		}
	}
	done, err := restore.Claims(ctx, cfg, claims, source)
	if err != nil {
		return fmt.Errorf("restore %s: %w", strings.Join(claims, ", "), f.withLinkHint(err, cfg.Instance, done.Index))
	}

	for _, line := range f.claimResults(done, claims) {
		out.Step(line)
	}
	if f.dryRun {
		out.Step(f.dryRunEnd())
	}
	return nil
}

func emptyStore(cmd *cobra.Command, g *global) error {
	in, err := g.open()
	if err != nil {
		return err
	}
	aside, err := restore.EmptyStore(in)
	if err != nil {
		return fmt.Errorf("empty the store of %s: %w", in.Root, err)
	}
	saved, _ := nodeconfig.LoadSaved(in) // If the settings are damaged, the next start reports it.
	fmt.Fprintf(cli.Escape(cmd.OutOrStdout()), "The store is empty. The former one is in %s.\n%s", aside, startHint(in, restore.Start{Unit: saved.Invocation.Unit}))
	return nil
}

// stopIfStoreDamaged stops the agent if it reports that its store is damaged. An agent whose store works
// is left running: the operator must stop it.
func stopIfStoreDamaged(cmd *cobra.Command, g *global) error {
	in, err := g.open()
	if err != nil {
		return nil // no agent runs without an instance, and the restore reports other errors
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), apiTimeout)
	defer cancel()
	report, err := control.NewClient(in.ControlSocket()).Report(ctx)
	if err != nil {
		return nil // the instance's lock shows whether an agent runs
	}
	isDamaged := slices.ContainsFunc(report.Problems, func(p health.Problem) bool { return p.Code == health.StoreDamaged })
	if !isDamaged {
		return nil
	}

	_, err = supervisor.Stop(cmd.Context(), in, func(s string) { fmt.Fprintln(cli.Escape(cmd.OutOrStdout()), s) })
	if err != nil {
		return err
	}
	return supervisor.AwaitExit(cmd.Context(), in, func(string) {})
}

// printRestored reports the restore of a node. restoreCommand is the command that reads the same
// backup again. It is "" if the backup was a stream.
func (f *restoreFlags) printRestored(out io.Writer, in *instance.Instance, restoreCommand shellword.Line, done restore.Restored) {
	index := done.Index
	fmt.Fprintf(out, "Node %s is restored, %s.\n", index.Node, f.origin(index))
	if done.Aside != "" {
		fmt.Fprintf(out, "The replaced files are in %s; remove them once the node works.\n", done.Aside)
	}

	if len(done.LeftManifests) > 0 {
		fmt.Fprintf(out, "The backup's versions of the files that were left unchanged are in %s.\n", in.Path(instance.RestoredManifests))
	}
	if dir := done.Start.ManifestDir; dir != in.ManifestDir() || dir != index.ManifestDir {
		fmt.Fprintf(out, "Its manifests are in %s.\n", dir)
	}
	for _, pool := range done.Inherited {
		fmt.Fprintf(out, "The volumes in %s have survived, and are this node's now.\n", pool)
	}
	if dirs := done.ReplacedHostPaths; len(dirs) > 0 {
		fmt.Fprintf(out, "These host directories had files, and are restored: %s\n", strings.Join(dirs, ", "))
		fmt.Fprintf(out, "To bring their former files back, run: %s\n", undoClaimsCommand(in, dirs))
	}
	if claims := done.Retained; len(claims) == 1 {
		fmt.Fprintf(out, "Claim %s retains the data that it has on this host.\n", claims[0])
	} else if len(claims) > 1 {
		fmt.Fprintf(out, "These %d claims retain the data that they have on this host: %s\n", len(claims), strings.Join(claims, ", "))
	}
	for _, claim := range done.Deferred {
		if done.IsCopy {
			fmt.Fprintf(out, "The data of claim %s is not restored, because a copy has no disks.\n", claim)
			continue
		}
		when := "Once the node runs"
		if restoreCommand == (shellword.Line{}) { // a raw device is written only from a backup that was verified first
			when = "Save the backup to a FILE. " + when
		}
		command := cmp.Or(restoreCommand, in.RestoreCommand().Arg("FILE")).Flag("--claim", claim)
		if f.overwrite {
			command = command.Flag("--overwrite")
		}
		fmt.Fprintf(out, "The data of claim %s is on a disk, and is not restored. %s: %s\n", claim, when, command)
	}
	if done.IsCopy {
		fmt.Fprintln(out, "It is a copy: all its volumes are in its root directory, and its pods cannot write to the host's directories (disks.confine). It takes no scheduled backups, and sends no heartbeat.")
	}
	if c := done.Start.KeyChange; c.To != "" {
		fmt.Fprintf(out, "Before you start it, set security.encryptionKeyFile to %s in %s, or the node reads its key from %s.\n",
			c.To, cmp.Or(c.Config, "its configuration file"), c.From)
	}
	fmt.Fprint(out, startHint(in, done.Start))
}

// startHint returns the lines that say how to start a restored node with its configuration.
func startHint(in *instance.Instance, start restore.Start) string {
	var preparation string
	command := in.UpCommand() // Without flags, the node uses the flags of its last start.
	if start.Config != "" {
		command = command.Flag("--config", start.Config)
	}
	if start.Unit != "" {
		command = shellword.Command("systemctl start", string(start.Unit))
		if start.Config != "" {
			preparation = fmt.Sprintf("Set HOLDFAST_ARGS=%q in /etc/default/holdfast, for the backup's settings.\n", shellword.Command("").Flag("--config", start.Config))
		}
	}
	return fmt.Sprintf("%sStart it with: %s\n", preparation, command)
}
