package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// ClaimConfig says how a command treats claims of a node, which may be running or stopped.
type ClaimConfig struct {
	Instance *instance.Instance
	// Overwrite permits replacing the data of claims.
	Overwrite bool
	// AnyClaim restores those of the claims that the backup has, and does not reject the others.
	AnyClaim bool
	// Exclude names host directories that are left unchanged, even inside a volume that is restored.
	Exclude []string
	// Application is set for the restore or the undo of one application. Data then says which parts of the claims are its own.
	Application string
	Data        coverage.ApplicationData
	// DryRun makes all checks, and changes nothing.
	DryRun  bool
	Confirm Confirm
	// Review, if set, receives the index of the backup before anything is changed. Its error ends the restore.
	Review func(context.Context, archive.Index) error
	// UndoCommand is printed once data is replaced, if an undo can bring that data back.
	UndoCommand string
	Progress    claimdata.Progress
}

// Import fills the claim NAMESPACE/NAME from a tar archive, which may be compressed. No pod may use its directory.
func Import(ctx context.Context, c ClaimConfig, claim string, r io.Reader) error {
	source := &archive.ImportSource{Input: r}
	defer source.Close()
	f := filling{ClaimConfig: c, claims: []fillingClaim{{name: claim}}, source: source, backups: archive.StreamFiles(r)}
	err := f.run(ctx)
	// The caller names the claim.
	if refused, ok := errors.AsType[*claimdata.RefusedError](err); ok {
		return refused.Causes[0]
	}
	return err
}

// RestoredClaims is the result of Claims.
type RestoredClaims struct {
	archive.Index
	// Only has the restored paths of each volume that was not restored as a whole. They are none if the backup has no
	// path of the application in that volume.
	Only map[string][]string
}

// Claims fills claims from a backup with volumes, and creates the claims that a running node lacks.
// It stops the applications that use them for as long as it must. No other pod may use their directories.
// claims may include the paths of host directories and files. The result has the backup's index even after an error.
func Claims(ctx context.Context, c ClaimConfig, claims []string, source Source) (RestoredClaims, error) {
	source.KeyFile = cmp.Or(source.KeyFile, archive.KeyFileOf(c.Instance.Root))
	r, err := source.openAll()
	if err != nil {
		return RestoredClaims{}, err
	}
	defer r.Close()
	if err := c.readUpToVolumes(ctx, r, claims); err != nil {
		return RestoredClaims{Index: r.Index}, err
	}

	backup := &openBackup{Reader: r, data: source.data(r, archive.Selection{Only: claims}, c.Progress)}
	defer backup.data.Close()
	f := filling{ClaimConfig: c, source: backup.data, backup: backup, backups: source.backups(), isRestore: true, retainOld: source.Partial}
	f.hostDirs = r.HostDirectories()
	for _, name := range c.Exclude {
		if filepath.IsAbs(name) {
			f.hostDirs = append(f.hostDirs, claimdata.HostDirectory(name))
		}
	}

	done := RestoredClaims{Index: r.Index, Only: map[string][]string{}}
	for _, v := range r.AllVolumes() {
		if !slices.Contains(claims, v.Claim) && !c.isMissingInside(v, claims) {
			continue
		}
		target, isInBackup, err := f.target(ctx, v)
		if err != nil {
			return done, fmt.Errorf("%s: %w", v.Label(), err)
		}
		if !isInBackup {
			done.Only[v.Claim] = nil
			continue
		}
		f.claims = append(f.claims, fillingClaim{name: v.Claim, spec: &v.Spec, data: target})
	}
	if len(f.claims) == 0 {
		return done, errors.New("the backup has none of the application's data: select another backup")
	}

	err = f.run(ctx)
	if backup.plan != nil {
		selected := selectedPaths{}
		selected.restrict(backup.plan)
		maps.Copy(done.Only, selected)
	}
	return done, f.withExcludeHint(err)
}

// isMissingInside reports whether a backup's volume is inside one of the selected host directories, and is missing on
// the host. The backup of that directory does not have its files, and its pod would otherwise start without them.
func (c ClaimConfig) isMissingInside(v *claimdata.Volume, selected []string) bool {
	isInside := func(dirs []string) bool {
		return slices.ContainsFunc(dirs, func(dir string) bool { return filepath.IsAbs(dir) && fspath.Within(v.Claim, dir) })
	}
	return c.Application == "" && isInside(selected) && !isInside(c.Exclude) && !exists(v.Path)
}

// readUpToVolumes checks that a backup can serve the restore, and reads what precedes its volumes.
func (c ClaimConfig) readUpToVolumes(ctx context.Context, r *archive.Reader, claims []string) error {
	if err := c.checkHas(r.Index, claims); err != nil {
		return err
	}
	if c.Review != nil {
		if err := c.Review(ctx, r.Index); err != nil {
			return err
		}
	}
	for claim, only := range c.Data.Only {
		r.Select(claim, only)
	}
	if err := r.VerifyAhead(ctx, c.Progress); err != nil {
		return err
	}
	// The verification may have found that the backup omits more claims than its index says.
	if err := c.checkHas(r.Index, claims); err != nil {
		return err
	}
	return r.SkipFiles()
}

// target returns what a restore replaces of a backup's volume, unless the backup has none of those paths.
func (f filling) target(ctx context.Context, v *claimdata.Volume) (_ claimdata.Target, isInBackup bool, _ error) {
	target := f.backup.Target(v)
	target.Foreign = f.Data.Foreign[v.Claim]
	only := f.Data.Only[v.Claim]
	if len(only) == 0 {
		return target, true, nil
	}

	found, usage, err := f.backup.data.measure(ctx, v.Claim, only)
	if err != nil {
		return target, false, err
	}
	var missing []string
	for _, path := range only {
		if slices.Contains(found, path) {
			target.Only = append(target.Only, path)
		} else {
			missing = append(missing, path)
		}
	}
	if len(missing) > 0 {
		f.Progress.Step(claimdata.MissingNote(v.Claim, missing))
	}
	target.OnlyNeed = usage
	return target, len(target.Only) > 0, nil
}

// An openBackup is the backup that a filling reads.
type openBackup struct {
	*archive.Reader
	data backupSource
	// plan is the last plan that prepare has accepted.
	plan *claimdata.Plan
}

// prepare makes the backup provide the data of a plan, or returns why it cannot.
func (b *openBackup) prepare(plan *claimdata.Plan) error {
	if err := checkStream(b.Reader, plan); err != nil {
		return err
	}
	noteSplitTrees(b.Index, plan)
	b.data.restrict(plan)
	b.plan = plan
	return nil
}

// checkHas returns an error unless a backup has the claims that the restore needs.
func (c ClaimConfig) checkHas(index archive.Index, claims []string) error {
	mayLack := c.AnyClaim && slices.ContainsFunc(claims, index.Has)
	for _, claim := range claims {
		if !index.Has(claim) && !mayLack {
			return errNotInBackup(index, claim)
		}
	}
	return nil
}

// withExcludeHint says how to go on if only some of the claims were rejected.
func (f filling) withExcludeHint(err error) error {
	if refused, ok := errors.AsType[*claimdata.RefusedError](err); ok && len(refused.Claims) < len(f.claims) {
		return fmt.Errorf("%w\n%s", err, excludeHint(refused))
	}
	return err
}

func errNotInBackup(index archive.Index, claim string) error {
	if outer := index.Enclosing(claim); outer != "" {
		return fmt.Errorf("the backup has %s only as a part of %s", claim, outer)
	}
	for _, o := range index.Omitted {
		isWholeClaim := o.Claim == claim && o.Path == ""
		if isWholeClaim && index.Version == archive.VolumesVersion {
			return fmt.Errorf("the backup omits %s", o)
		}
	}
	if filepath.IsAbs(claim) && len(index.Parts) == 0 {
		return fmt.Errorf(`the backup lacks directory or file %s; "holdfast backup-file verify FILE" shows the volumes of a backup file`, claim)
	}
	if filepath.IsAbs(claim) {
		return fmt.Errorf(`the backup lacks directory or file %s; "holdfast restore --list -o wide" shows the volumes of scheduled backups`, claim)
	}
	if len(index.Volumes) == 0 {
		return errors.New(`the backup contains the data of no claim; only "holdfast backup --volumes FILE" includes it`)
	}
	names := make([]string, len(index.Volumes))
	for i, v := range index.Volumes {
		names[i] = v.Claim
	}
	return fmt.Errorf("the backup lacks claim %s, and contains only the claims %s", claim, strings.Join(names, ", "))
}

// A filling is one import, restore or undo of some claims. It gives the claims new data, and does not replace
// the node's store.
type filling struct {
	ClaimConfig
	claims []fillingClaim // in the order of the source
	// Either source or undo has the new data. backup is set if source is a backup.
	source dataSource
	undo   *claimdata.Undo
	backup *openBackup
	// hostDirs are the host directories of the backup and of Exclude. One that is not restored is left unchanged,
	// even inside a volume that is restored.
	hostDirs []*claimdata.Volume
	// backups are the paths of backup files, which are not replaced if they are inside a volume.
	backups []string
	// isRestore indicates a restore or an undo, which stops applications and is recorded while it is unfinished.
	isRestore bool
	// retainOld and ignoreOwnPods are as in [claimdata.PlanOptions].
	retainOld     bool
	ignoreOwnPods bool
}

// A fillingClaim is a claim that gets new data.
type fillingClaim struct {
	name string
	// spec is used to create the claim if the node lacks it. If spec is nil, the claim must exist.
	spec *corev1.PersistentVolumeClaimSpec
	// data describes the volume in the backup. It is zero for an import, whose size is unknown.
	data claimdata.Target
}

func (f filling) names() (names []string) {
	for _, claim := range f.claims {
		names = append(names, claim.name)
	}
	return names
}

func (f filling) run(ctx context.Context) error {
	return nodeaccess.With(f.Instance, func(a nodeaccess.Access) error {
		return a.WithClaims(ctx, f.Progress, f.backups, func(session *claimdata.Session) error {
			if f.isRestore && a.Running {
				return f.fillApplications(ctx, a, session)
			}
			return f.fillUnused(ctx, a, session, nil)
		})
	})
}

// fillUnused fills claims that no running pod uses. Pods are excluded before a claim is bound, so that a pod
// that waits for the claim does not start on the empty volume. Pods may use other parts of the claims in partial.
func (f filling) fillUnused(ctx context.Context, a nodeaccess.Access, session *claimdata.Session, partial []string) error {
	return session.Exclude(ctx, f.wholeNames(partial), func(ctx context.Context) error { return f.fill(ctx, a, session) })
}

// wholeNames returns the names of the claims that are not in partial.
func (f filling) wholeNames(partial []string) []string {
	return slices.DeleteFunc(f.names(), func(name string) bool { return slices.Contains(partial, name) })
}

func (f filling) fill(ctx context.Context, a nodeaccess.Access, session *claimdata.Session) error {
	// The claims that have a volume are checked first, so that a rejected command creates no volume.
	plan, unbound, err := f.plan(ctx, a, session)
	if err != nil {
		return err
	}

	if f.undo != nil {
		return f.applyUndo(ctx, a, plan)
	}
	if f.DryRun {
		if err := f.Confirm.ask(ctx, plan); err != nil {
			return err
		}
		announce(f.Progress, plan, true)
		for _, claim := range unbound {
			f.Progress.Step(claim.name + ": it would get a new volume, with the data of the backup")
		}
		if err := f.source.Verify(ctx, f.names()); err != nil {
			return err
		}
		return f.source.Finish(ctx)
	}

	if len(unbound) > 0 {
		if err := bind(ctx, a, session, unbound); err != nil {
			return err
		}
		plan, unbound, err = f.plan(ctx, a, session)
		if err != nil {
			return err
		}
		if len(unbound) > 0 {
			return fmt.Errorf(`claim %s is not bound to its volume yet: see "holdfast status"`, unbound[0].name)
		}
	}

	if err := f.Confirm.ask(ctx, plan); err != nil {
		return err
	}
	announce(f.Progress, plan, false)
	if plan.Early { // A volume is changed before the source has been read to its end.
		if err := f.source.Verify(ctx, filledClaims(plan)); err != nil {
			return err
		}
	}
	return f.apply(ctx, a, plan)
}

// apply applies a plan while no pod can write to its volumes.
func (f filling) apply(ctx context.Context, a nodeaccess.Access, plan *claimdata.Plan) (err error) {
	if f.isRestore {
		err = applyClaims(ctx, a.Node.Root, plan, f.source, f.Progress)
	} else {
		err = f.applyImport(ctx, a, plan)
	}
	if a.Running && plan.HasChanged() {
		f.restartReaders(ctx, a, plan)
	}
	if err == nil && f.UndoCommand != "" && plan.CanBeUndone() {
		f.Progress.Step("To undo this, run: " + f.UndoCommand)
	}
	return err
}

func (f filling) applyImport(ctx context.Context, a nodeaccess.Access, plan *claimdata.Plan) error {
	if err := f.warnOfExclusions(ctx, a, plan); err != nil {
		return err
	}
	if err := plan.Apply(ctx, f.source); err != nil {
		return err
	}
	if a.Running {
		// The import has succeeded. Without the annotation, a warning with a remedy may appear.
		_ = a.AcceptContents(ctx, f.claims[0].name)
	}
	return markClaimsFinished(a.Node.Root, plan)
}

// warnOfExclusions names the paths that an import replaces, although no backup has them.
func (f filling) warnOfExclusions(ctx context.Context, a nodeaccess.Access, plan *claimdata.Plan) error {
	objects, err := a.Objects(ctx)
	if err != nil {
		return err
	}
	present := a.CoverageOf(objects, coverage.HostUsage{}, nil)
	for _, c := range plan.Changes {
		if excluded := present.Protect(c.Target).Excluded; c.Action == claimdata.Replace && len(excluded) > 0 {
			f.Progress.Step(fmt.Sprintf("Warning: %s: an import replaces the whole volume, including what scheduled backups exclude: %s",
				c.Volume.Claim, strings.Join(excluded, ", ")))
		}
	}
	return nil
}

// plan checks the claims that have a volume, and returns the claims that have none as unbound.
func (f filling) plan(ctx context.Context, a nodeaccess.Access, session *claimdata.Session) (_ *claimdata.Plan, unbound []fillingClaim, _ error) {
	objects, err := a.Objects(ctx)
	if err != nil {
		return nil, nil, err
	}
	session.SetObjects(objects)
	if f.undo != nil {
		plan, err := session.PlanUndo(ctx, f.undo, objects, f.ignoreOwnPods)
		return plan, nil, err
	}
	for _, dir := range f.hostDirs {
		session.AddHostDirectory(dir)
	}

	present := f.presentCoverage(ctx, a, objects)
	var targets []claimdata.Target
	for _, claim := range f.claims {
		if filepath.IsAbs(claim.name) {
			targets = append(targets, present.Protect(claim.data))
			continue
		}
		v, err := objects.Find(claim.name)
		hasNoVolume := errors.Is(err, claimdata.ErrNoVolume)
		canBeBound := claim.spec != nil || objects.Claim(claim.name) != nil
		switch {
		case err == nil:
			claim.data.Volume = v
			targets = append(targets, present.Protect(claim.data))
			continue
		case hasNoVolume && !a.Running:
			err = fmt.Errorf(`%w; only a running node can create a claim or its volume: start it with %q`,
				err, f.Instance.UpCommand())
		case hasNoVolume && canBeBound:
			unbound = append(unbound, claim)
			continue
		}
		return nil, nil, &claimdata.RefusedError{Claims: []string{claim.name}, Causes: []error{err}}
	}

	options := claimdata.PlanOptions{RetainOld: f.retainOld, IgnoreOwnPods: f.ignoreOwnPods, Unchanged: f.Exclude, Application: f.Application}
	options.ManifestDir = a.Settings.ManifestDir
	if f.Overwrite {
		options.Conflict = claimdata.Overwrite
	}
	plan, err := session.Plan(ctx, targets, options)
	if hasData, ok := errors.AsType[*claimdata.HasDataError](err); ok {
		return nil, nil, fmt.Errorf("%w: give --overwrite to replace it", hasData)
	}
	if err == nil && f.backup != nil {
		err = f.backup.prepare(plan)
	}
	if err == nil && f.isRestore && a.Running {
		f.noteInnerVolumes(ctx, plan, objects)
	}
	return plan, unbound, err
}

// bind gives each of the claims a volume, and first creates the claims that the node lacks.
func bind(ctx context.Context, a nodeaccess.Access, session *claimdata.Session, claims []fillingClaim) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	for _, claim := range claims {
		if err := session.Bind(ctx, client, a.Settings.NodeName, claim.name, claim.spec); err != nil {
			return &claimdata.RefusedError{Claims: []string{claim.name}, Causes: []error{err}}
		}
	}
	return nil
}

// presentCoverage returns the coverage whose exclusions apply to a restore. It is empty for an import, which
// replaces all of a volume.
func (f filling) presentCoverage(ctx context.Context, a nodeaccess.Access, objects claimdata.Objects) coverage.Coverage {
	if !f.isRestore {
		return coverage.Coverage{}
	}
	usage, err := a.HostUsage(ctx, coverage.HostUsage{})
	if err != nil {
		f.Progress.Step(fmt.Sprintf("Warning: cannot read the present exclusions of host directories; using those of the backup: %v", err))
	}
	return a.CoverageOf(objects, usage, nil)
}
