package upload

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/unfinished"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// storeParts stores the claims, the host directories and the images, and sends their outcomes. It returns an
// error only if the run cannot go on.
func (u *job) storeParts(ctx context.Context, batches chan<- batch) (err error) {
	u.Progress.Step("copying the store")
	u.store, err = u.Contents(ctx)
	if err != nil {
		return err
	}
	u.store.Host, err = u.BackupUsage(ctx, u.store.Host)
	if err != nil {
		return err
	}
	for _, w := range u.store.Host.Warnings(u.Settings.Backups) {
		u.Progress.Step(fmt.Sprintf("Warning: %s: %q: %s: %s", w.Object, w.Field, w.Message, w.Hint))
	}
	// A full disk must not fail a backup to another disk.
	if err := u.SaveHostPaths(u.store.Host); err != nil {
		u.Progress.Step(fmt.Sprintf("Warning: cannot record the host directories: %v", err))
	}
	u.samples = nil

	var backups []string
	if dir := u.Settings.Backups.Dir(); dir != "" {
		backups = []string{dir} // a volume may contain it
	}
	err = u.WithClaims(ctx, u.Progress, backups, func(session *claimdata.Session) error {
		v := &volumeUpload{job: u, session: session, modes: map[string]string{}, outcomes: map[string]*outcome{}, probed: sets.New[string]()}
		return v.storeVolumes(ctx, batches)
	})
	if err != nil {
		return err
	}
	return u.storeBatch(ctx, []string{catalog.ImagesName}, batches, func() ([]outcome, error) { return u.storeImages(ctx) })
}

// storeBatch locks the parts with the given IDs, runs store, and sends its outcomes along with the locks.
func (u *job) storeBatch(ctx context.Context, ids []string, batches chan<- batch, store func() ([]outcome, error)) (err error) {
	var onWait func()
	if !u.Scheduled {
		onWait = func() { u.Progress.Step("waiting for the backup that is in progress") }
	}
	var b batch
	for _, id := range slices.Sorted(slices.Values(ids)) {
		lock, err := nodeaccess.AwaitLock(ctx, u.Node, nodeaccess.PartLock(id), unix.LOCK_EX, onWait)
		if errors.Is(err, filelock.ErrLocked) {
			b.release()
			u.hasPassedOver = true
			return nil
		}
		if err != nil {
			b.release()
			return err
		}
		b.locks = append(b.locks, lock)
	}

	b.outcomes, err = store()
	batches <- b
	return err
}

// A volumeUpload stores the volumes of a run. modes and outcomes have an entry for each volume, by name.
type volumeUpload struct {
	*job
	session  *claimdata.Session
	modes    map[string]string
	outcomes map[string]*outcome
	// probed has the namespaces in which restic has failed on a volume, and for which probeStorage has written to the storage.
	probed sets.Set[string]
}

func (u *volumeUpload) storeVolumes(ctx context.Context, batches chan<- batch) error {
	objects := nodeaccess.ObjectsOf(u.store)
	u.session.SetObjects(objects)

	covered := u.CoverageOf(objects, u.store.Host, u.hasBackup(u.catalog.Load()))
	overflow := crowdedOut(covered.Targets)
	var all []*claimdata.Volume
	var readable []coverage.Target
	for _, t := range covered.Targets {
		all = append(all, t.Volume)
		if t.IsExcluded() {
			continue
		}
		if overflow.Has(t.Claim) {
			t.Err = archive.ErrIndexFull
		}
		o := &outcome{Part: partOf(t)}
		var err error
		o.omitted, err = u.survey(ctx, t)
		gap, mustWait := t.SizeGap()
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil && mustWait:
			o.gap = gap.Kind
			o.failure = offsite.PartOfGap(gap).Failure
		case err == nil:
			if t.IsLarge() {
				o.Large = t.Length
			}
			u.modes[t.Claim] = t.Mode
			u.outcomes[t.Claim] = o
			readable = append(readable, t)
			continue
		case errors.Is(err, claimdata.ErrNoData) && t.ClaimUID != "":
			o.skipped = err.Error()
		default:
			o.failure = repository.FailureOf(err, u.Node)
			o.failure.Hint = cmp.Or(o.failure.Hint, t.ExclusionHint())
		}
		batches <- batch{outcomes: []outcome{*o}}
	}
	if err := claimdata.CleanWorkDir(u.workDir, all); err != nil {
		u.Progress.Step(fmt.Sprintf("Warning: cannot clean up after an earlier backup: %v", err))
	}

	pending := u.groups(ctx, u.joinTrees(ctx, covered, readable, batches))
	for len(pending) > 0 {
		// A pod can make restic stall for minutes on each of its claims. So after one failure, the other groups of that
		// namespace are stored last.
		next := max(0, slices.IndexFunc(pending, func(group []*claimdata.Volume) bool { return !u.probed.Has(namespaceOf(group[0])) }))
		group := pending[next]
		pending = slices.Delete(pending, next, next+1)

		var ids []string
		for _, v := range group {
			for _, member := range members(v) {
				ids = append(ids, member.ID())
			}
		}
		if err := u.storeBatch(ctx, ids, batches, func() ([]outcome, error) { return u.storeGroup(ctx, group) }); err != nil {
			return err
		}
	}
	return nil
}

// joinTrees returns the volumes to store of surveyed targets. The directories of a tree share one restic snapshot.
func (u *volumeUpload) joinTrees(ctx context.Context, covered coverage.Coverage, targets []coverage.Target, batches chan<- batch) (volumes []*claimdata.Volume) {
	failed := sets.New[string]()
	for _, tree := range covered.Trees(targets) {
		tree.Join()
		_, err := u.session.Survey(ctx, tree.Outer.Volume)
		for _, v := range members(tree.Outer.Volume) {
			o := u.outcomes[v.Claim]
			if tree.Mode != u.modes[v.Claim] {
				u.modes[v.Claim], o.TreeMode = tree.Mode, tree.Mode
			}
			if err != nil {
				failed.Insert(v.Claim)
				o.failure = repository.FailureOf(err, u.Node)
				batches <- batch{outcomes: []outcome{*o}}
			}
		}
	}
	for _, t := range targets {
		if t.Relative == "" && !failed.Has(t.Claim) {
			volumes = append(volumes, t.Volume)
		}
	}
	return volumes
}

// members returns a volume, and the directories that are stored in its tree.
func members(v *claimdata.Volume) []*claimdata.Volume {
	return append([]*claimdata.Volume{v}, v.Inner...)
}

// hasBackup returns [coverage.Host.HasBackup] for a repository with that content.
func (u *job) hasBackup(content *catalog.Catalog) func(dir string) bool {
	copies, parts := offsite.LoadCopies(u.Node), offsite.LoadStatus(u.Node, u.Settings.Backups.Repository).Parts
	return func(dir string) bool {
		_, _, isInRepository := content.LastWith(u.Node.ID, dir, "")
		wasEmpty := slices.ContainsFunc(parts, func(p offsite.Part) bool { return p.Name == dir && p.New })
		return (isInRepository && !wasEmpty) || !copies[dir].IsZero()
	}
}

func partOf(t coverage.Target) archive.Part {
	return archive.Part{Name: t.Claim, Identity: string(t.ClaimUID), Volume: t.Volume}
}

// crowdedOut predicts the claims that the commit will remove from the index. They are not uploaded, because
// their new snapshots, which no run would name, would make their last restorable snapshots expire.
func crowdedOut(targets []coverage.Target) sets.Set[string] {
	index := archive.Index{Parts: []archive.Part{{Name: catalog.ImagesName}}}
	for _, t := range targets {
		if !t.IsExcluded() {
			index.Parts = append(index.Parts, partOf(t))
		}
		index.Omitted = append(index.Omitted, t.Omissions()...)
	}
	return index.FitRun()
}

// survey checks a volume and its annotations, and returns what is inside it and will not be read.
func (u *volumeUpload) survey(ctx context.Context, t coverage.Target) ([]claimdata.Omission, error) {
	if t.Err != nil {
		return nil, t.Err
	}
	if slices.Contains(unfinished.Claims(u.Node.Root), t.Claim) {
		return nil, errors.New("its restore is unfinished: repeat the restore")
	}

	omitted, err := u.session.Survey(ctx, t.Volume)
	return append(omitted, t.Omissions()...), cmp.Or(err, checkApparentSize(t.Volume))
}

// groups returns the volumes that are stored as of one instant, the smallest group first: those of an
// application, or else of a pod. A live volume is a group by itself.
func (u *volumeUpload) groups(ctx context.Context, volumes []*claimdata.Volume) [][]*claimdata.Volume {
	related := slices.Clone(u.store.VolumesOfPods)
	if u.Running && len(volumes) > 0 {
		apps, err := nodeaccess.ListApplications(ctx, u.Node)
		if err != nil {
			u.Progress.Step(fmt.Sprintf("Warning: cannot list the applications, so only the volumes of each pod are of one instant: %v", err))
		}
		for _, app := range apps {
			own := coverage.RelatedVolumes(app, apps)
			related = append(related, own)
			for _, name := range own {
				if o := u.outcomes[name]; o != nil {
					o.Application = cmp.Or(o.Application, app.Name)
				}
			}
		}
	}
	for i, names := range related {
		related[i] = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return u.modes[name] == wellknown.BackupLive })
	}

	groups := coverage.Groups(volumes, related)
	slices.SortStableFunc(groups, func(a, b []*claimdata.Volume) int {
		return cmp.Compare(max(sizeOf(a), lengthOf(a)), max(sizeOf(b), lengthOf(b)))
	})
	return groups
}

// sizeOf estimates the bytes in surveyed volumes. For a device, which a survey does not read, it takes the request.
func sizeOf(volumes []*claimdata.Volume) (bytes int64) {
	for _, v := range volumes {
		bytes += cmp.Or(v.Usage.Space, v.Spec.Resources.Requests.Storage().Value())
	}
	return bytes
}

// storeGroup returns an outcome for each volume, or an error if the run cannot go on.
func (u *volumeUpload) storeGroup(ctx context.Context, group []*claimdata.Volume) (outcomes []outcome, err error) {
	isLive := u.modes[group[0].Claim] == wellknown.BackupLive
	store := func() ([]claimdata.Stored, error) {
		if isLive {
			return u.storeLive(ctx, group[0])
		}
		return u.storeConsistent(ctx, group)
	}
	stored, err := store()
	if ctx.Err() == nil && repository.IsFailure(err) {
		if err := u.probeStorage(ctx, group[0], err); err != nil {
			return nil, err
		}
		// The storage may have had a short outage, which must not cost the volumes their backup. But pods that are
		// frozen during the upload may have waited for a stalled restic, and another attempt would double their outage.
		if !u.hasFrozen(group) {
			u.Progress.Step(fmt.Sprintf("%s: trying again after: %v", group[0].Claim, err))
			stored, err = store()
		}
		err = withoutCause(err)
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}

	for i, v := range group {
		o := *u.outcomes[v.Claim]
		if err != nil {
			o.failure = repository.FailureOf(err, u.Node)
		} else {
			o.ResticSnapshot = stored[i].Snapshot
			o.Time = stored[i].Time
			o.Origin = originOf(v, o.omitted, u.store.Restored)
			u.samples = append(u.samples, sample{v, stored[i]})
		}
		if !isLive && u.session.NeedsFullRead(ctx, v) {
			o.FullRead = v.Usage.Space
		}
		if o.FullRead > 0 && errors.Is(err, claimdata.ErrNoSpace) {
			// The usual remedy, the mode frozen, would stop the pods until all of the volume is read, in each run.
			o.failure.Hint = "on its filesystem, each backup copies all files: free that much space; or, " + offsite.FullReadHint(v.ClaimUID != "")
		}
		outcomes = append(outcomes, o)

		for _, inner := range v.Inner {
			shared := *u.outcomes[inner.Claim]
			shared.ResticSnapshot, shared.Time, shared.failure = o.ResticSnapshot, o.Time, o.failure
			shared.Origin = originOf(inner, shared.omitted, u.store.Restored)
			outcomes = append(outcomes, shared)
		}
	}
	return outcomes, nil
}

// hasFrozen reports whether a volume of the group has the mode frozen.
func (u *volumeUpload) hasFrozen(group []*claimdata.Volume) bool {
	return slices.ContainsFunc(group, func(v *claimdata.Volume) bool { return u.modes[v.Claim] == wellknown.BackupFrozen })
}

// storeConsistent stores volumes as of one instant, for which their pods are frozen.
func (u *volumeUpload) storeConsistent(ctx context.Context, group []*claimdata.Volume) ([]claimdata.Stored, error) {
	cfg := claimdata.StoreConfig{
		Repository: volumeRepository{u.job},
		WorkDir:    u.workDir,
		InPlace:    u.hasFrozen(group),
	}
	stored, err := u.session.Store(ctx, group, cfg)
	if err == nil || ctx.Err() != nil || repository.IsFailure(err) || errors.Is(err, claimdata.ErrNoSpace) {
		return stored, err
	}
	if cfg.InPlace && !errors.Is(err, claimdata.ErrIncomplete) {
		return stored, err // If the storage has stalled, another attempt would double the outage.
	}
	// One more attempt may succeed: a pod may have been terminated during the freeze, or the parent restic snapshot
	// may have lacked a file.
	u.Progress.Step(fmt.Sprintf("%s: trying again after: %v", group[0].Claim, err))
	return u.session.Store(ctx, group, cfg)
}

// storeLive stores a volume while its pods keep running, so its files may be of different instants.
func (u *volumeUpload) storeLive(ctx context.Context, v *claimdata.Volume) ([]claimdata.Stored, error) {
	volumes := volumeRepository{u.job}
	_, last, _ := u.catalog.Load().LastWith(u.Node.ID, v.Claim, string(v.ClaimUID))
	stored, err := u.session.StoreLive(ctx, v, last.Snapshot, volumes)
	if errors.Is(err, claimdata.ErrIncomplete) && last.Snapshot != "" {
		stored, err = u.session.StoreLive(ctx, v, "", volumes) // the parent may be damaged
	}
	if errors.Is(err, claimdata.ErrReplaced) {
		u.discard(ctx, stored.Snapshot)
	}
	return []claimdata.Stored{stored}, err
}

// originOf returns a digest that changes if a volume gets a new directory, another disk or a mount
// inside it, or if the node is restored, perhaps to an earlier time or without this volume.
func originOf(v *claimdata.Volume, omitted []claimdata.Omission, storeRestored string) string {
	digest := sha256.New()
	fmt.Fprintln(digest, v.Created.UTC(), v.Filesystem, storeRestored)
	for _, o := range omitted {
		if o.IsMount {
			fmt.Fprintln(digest, o.Path)
		}
	}
	if v.Relative != "" && v.Length == 0 {
		fmt.Fprintln(digest, catalog.EmptyTag) // The snapshot of its tree has no such tag.
	}
	return fmt.Sprintf("%.4x", digest.Sum(nil))
}
