package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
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

// Claims fills claims from a backup with volumes, and creates the claims that a running node lacks.
// It stops the applications that use them for as long as it must. No other pod may use their directories.
// claims may include the paths of host directories. It returns the backup's index.
func Claims(ctx context.Context, c ClaimConfig, claims []string, source Source) (archive.Index, error) {
	source.KeyFile = cmp.Or(source.KeyFile, archive.KeyFileOf(c.Instance.Root))
	backup, err := source.openAll()
	if err != nil {
		return archive.Index{}, err
	}
	defer backup.Close()
	if err := c.checkHas(backup.Index, claims); err != nil {
		return backup.Index, err
	}
	if c.Review != nil {
		if err := c.Review(ctx, backup.Index); err != nil {
			return backup.Index, err
		}
	}
	if err := backup.VerifyAhead(ctx, c.Progress); err != nil {
		return backup.Index, err
	}
	// The verification may have found that the backup omits more claims than its index says.
	if err := c.checkHas(backup.Index, claims); err != nil {
		return backup.Index, err
	}
	if err := backup.SkipFiles(); err != nil {
		return backup.Index, err
	}

	data := source.data(backup, archive.Selection{Only: claims}, c.Progress)
	defer data.Close()
	f := filling{
		ClaimConfig: c,
		source:      data,
		backups:     source.backups(),
		isRestore:   true,
		retainOld:   source.Partial,
		unverified:  !backup.Verified,
	}
	for _, v := range backup.Volumes {
		if slices.Contains(claims, v.Claim) {
			f.claims = append(f.claims, fillingClaim{name: v.Claim, spec: &v.Spec, data: backup.Target(v)})
		}
	}
	for _, p := range backup.Parts {
		if source.remote != nil && p.IsHostPath() && slices.Contains(claims, p.Name) {
			f.claims = append(f.claims, fillingClaim{name: p.Name, data: backup.Target(p.Volume)})
		}
	}
	f.hostDirs = backup.HostDirectories()
	for _, name := range c.Exclude {
		if filepath.IsAbs(name) {
			f.hostDirs = append(f.hostDirs, claimdata.HostDirectory(name))
		}
	}
	return backup.Index, f.withExcludeHint(f.run(ctx))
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
		return fmt.Errorf(`the backup lacks directory %s; "holdfast backup-file verify FILE" shows the volumes of a backup file`, claim)
	}
	if filepath.IsAbs(claim) {
		return fmt.Errorf(`the backup lacks directory %s; "holdfast restore --list -o wide" shows the directories of scheduled backups`, claim)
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
	// Either source or undo has the new data.
	source dataSource
	undo   *claimdata.Undo
	// hostDirs are the host directories of the backup and of Exclude. One that is not restored is left unchanged,
	// even inside a volume that is restored.
	hostDirs []*claimdata.Volume
	// backups are the paths of backup files, which are not replaced if they are inside a volume.
	backups []string
	// isRestore indicates a restore or an undo, which stops applications and is recorded while it is unfinished.
	isRestore bool
	// unverified indicates that the source is a backup whose checksum is known only at its end.
	unverified bool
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
			return f.fillUnused(ctx, a, session)
		})
	})
}

// fillUnused fills claims that no running pod uses. Pods are excluded before a claim is bound, so that a pod
// that waits for the claim does not start on the empty volume.
func (f filling) fillUnused(ctx context.Context, a nodeaccess.Access, session *claimdata.Session) error {
	return session.Exclude(ctx, f.names(), func(ctx context.Context) error { return f.fill(ctx, a, session) })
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
			targets = append(targets, present.Protect(claimdata.Target{Volume: v, Need: claim.data.Need, Excluded: claim.data.Excluded}))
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

	options := claimdata.PlanOptions{Conflict: claimdata.Reject, RetainOld: f.retainOld, IgnoreOwnPods: f.ignoreOwnPods, Unchanged: f.Exclude}
	if f.Overwrite {
		options.Conflict = claimdata.Overwrite
	}
	plan, err := session.Plan(ctx, targets, options)
	if hasData, ok := errors.AsType[*claimdata.HasDataError](err); ok {
		return nil, nil, fmt.Errorf("%w: give --overwrite to replace it", hasData)
	}
	if err == nil && plan.Early && f.unverified {
		return nil, nil, errMustVerify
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
