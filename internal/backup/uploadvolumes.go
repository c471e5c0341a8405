package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// storeVolumes stores the claims and the host directories. A volume that fails does not stop the other
// volumes.
func (u *upload) storeVolumes(ctx context.Context) error {
	s := u.state
	volumes, others := s.objects.List()
	if err := claimdata.CleanWorkDir(u.workDir, volumes); err != nil {
		u.Progress.Step(fmt.Sprintf("Warning: cannot clean up after an earlier backup: %v", err))
	}
	for _, path := range u.config.Backups.HostPaths {
		volumes = append(volumes, claimdata.HostDirectory(path))
	}

	var repository []string
	if dir := u.config.Backups.Dir(); dir != "" {
		repository = []string{dir} // a volume may contain it
	}
	err := u.withClaims(ctx, u.Progress, repository, func(session *claimdata.Session) error {
		session.SetObjects(s.objects)
		var consistent, live []*claimdata.Volume
		for _, v := range volumes {
			mode, err := u.survey(ctx, session, v)
			switch {
			case err != nil:
				if err := u.recordFailure(ctx, err, v); err != nil {
					return err
				}
			case mode == wellknown.BackupLive:
				live = append(live, v)
			case mode != wellknown.BackupExclude:
				consistent = append(consistent, v)
			}
		}

		for _, group := range groupByPod(consistent, s.claimsOfPods) {
			if err := u.storeGroup(ctx, session, group); err != nil {
				return err
			}
		}
		for _, v := range live {
			if err := u.storeLive(ctx, session, v); err != nil {
				return err
			}
		}
		return nil
	})

	for _, o := range others {
		u.recordSkipped(o)
	}
	s.index.Omitted = slices.Concat(s.index.Omitted, others, u.gate.Unbound(s.objects))
	s.omitHostPaths()
	return err
}

// survey checks a volume, and returns its mode of backup: wellknown.BackupExclude for no backup,
// wellknown.BackupLive for a backup without a freeze, or "" for a backup of one instant. The annotation of
// a claim sets its mode. A host directory is always live.
func (u *upload) survey(ctx context.Context, session *claimdata.Session, v *claimdata.Volume) (mode string, _ error) {
	index := &u.state.index
	mode = wellknown.BackupLive
	if claim := u.state.objects.Claim(v.Claim); claim != nil {
		mode = claim.Annotations[wellknown.Backup]
	}
	switch mode {
	case wellknown.BackupExclude:
		index.Omitted = append(index.Omitted, claimdata.Omission{Claim: v.Claim, Reason: "its annotation " + wellknown.Backup + " excludes it"})
		return mode, nil
	case "", wellknown.BackupLive:
	default:
		return "", fmt.Errorf("its annotation %s has the value %q: want %s or %s", wellknown.Backup, mode, wellknown.BackupLive, wellknown.BackupExclude)
	}
	if slices.Contains(unfinishedClaims(u.in.Root), v.Claim) {
		return "", errors.New("its restore is unfinished: repeat the restore")
	}

	omittedInside, err := session.Survey(ctx, v)
	if errors.Is(err, claimdata.ErrNoData) && v.ClaimUID != "" {
		omission := claimdata.Omission{Claim: v.Claim, Reason: err.Error()}
		index.Omitted = append(index.Omitted, omission)
		u.recordSkipped(omission)
		return wellknown.BackupExclude, nil
	}
	index.Omitted = append(index.Omitted, omittedInside...)
	return mode, err
}

// groupByPod returns the volumes in groups, so that the volumes of one pod are in the same group.
func groupByPod(volumes []*claimdata.Volume, claimsOfPods [][]string) (groups [][]*claimdata.Volume) {
	for _, v := range volumes {
		groups = append(groups, []*claimdata.Volume{v})
	}
	for _, claims := range claimsOfPods {
		var joined []*claimdata.Volume
		groups = slices.DeleteFunc(groups, func(group []*claimdata.Volume) bool {
			isOfPod := slices.ContainsFunc(group, func(v *claimdata.Volume) bool { return slices.Contains(claims, v.Claim) })
			if isOfPod {
				joined = append(joined, group...)
			}
			return isOfPod
		})
		if len(joined) > 0 {
			groups = append(groups, joined)
		}
	}
	return groups
}

// storeGroup stores the volumes of a group as of one instant, for which their pods are frozen.
func (u *upload) storeGroup(ctx context.Context, session *claimdata.Session, group []*claimdata.Volume) error {
	cfg := claimdata.StoreConfig{Repository: volumeRepository{u}, WorkDir: u.workDir}
	stored, err := session.Store(ctx, group, cfg)
	// One more attempt may succeed: a pod may have been terminated during the freeze, or the parent snapshot
	// may have been found damaged.
	wouldRecur := ctx.Err() != nil || isRepositoryFailure(err) || errors.Is(err, claimdata.ErrNoSpace)
	if err != nil && !wouldRecur {
		u.Progress.Step(fmt.Sprintf("%s: trying again after: %v", group[0].Claim, err))
		stored, err = session.Store(ctx, group, cfg)
	}
	if err != nil {
		return u.recordFailure(ctx, err, group...)
	}
	for i, v := range group {
		u.addVolume(v, stored[i])
	}
	return nil
}

// storeLive stores a volume while its pods keep running, so its files may be of different instants.
func (u *upload) storeLive(ctx context.Context, session *claimdata.Session, v *claimdata.Volume) error {
	_, last, _ := u.catalog.LastWith(u.in.ID, v.Claim, string(v.ClaimUID))
	stored, err := session.StoreLive(ctx, v, last.Snapshot, volumeRepository{u})
	if errors.Is(err, claimdata.ErrIncomplete) && last.Snapshot != "" {
		stored, err = session.StoreLive(ctx, v, "", volumeRepository{u}) // the parent may be damaged
	}
	if errors.Is(err, claimdata.ErrReplaced) {
		u.discard(ctx, stored.Snapshot)
	}
	if err != nil {
		return u.recordFailure(ctx, err, v)
	}
	u.addVolume(v, stored)
	return nil
}

func (u *upload) addVolume(v *claimdata.Volume, stored claimdata.Stored) {
	part := Part{Name: v.Claim, Identity: string(v.ClaimUID), Snapshot: stored.Snapshot, Time: stored.Time, Volume: v}
	part.Origin = originOf(v, u.state.index)
	u.addPart(part, offsite.Failure{})
}

// originOf returns a digest that changes if a volume gets a new directory, another disk or a mount
// inside it, or if the node is restored, perhaps to an earlier time or without this volume.
func originOf(v *claimdata.Volume, index Index) string {
	digest := sha256.New()
	fmt.Fprintln(digest, v.Created.UTC(), v.Filesystem, index.StoreRestored)
	for _, o := range index.Omitted {
		if o.Claim == v.Claim && o.IsMount() {
			fmt.Fprintln(digest, o.Path)
		}
	}
	return fmt.Sprintf("%.4x", digest.Sum(nil))
}

// recordSkipped records a claim whose kind of volume no backup can store, so that the node's status
// reports it.
func (u *upload) recordSkipped(o claimdata.Omission) {
	if claim := u.state.objects.Claim(o.Claim); claim != nil {
		u.parts = append(u.parts, offsite.Part{Name: o.Claim, UID: string(claim.UID), Skipped: o.Reason})
	}
}

// recordFailure records that volumes could not be stored, and gives the run their last good snapshots
// instead. It returns an error if the run cannot go on.
func (u *upload) recordFailure(ctx context.Context, cause error, volumes ...*claimdata.Volume) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if isRepositoryFailure(cause) {
		return cause
	}
	for _, v := range volumes {
		part := Part{Name: v.Claim, Identity: string(v.ClaimUID)}
		run, _, found := u.catalog.LastWith(u.in.ID, part.Name, part.Identity)
		if found {
			earlier, err := u.earlierPart(ctx, run, part.Name)
			if err != nil {
				// The run must fail. Its restore would lack the volume, although the repository has the volume's data.
				return fmt.Errorf("%s cannot be read (%w), nor can its last backup: %w", v.Claim, cause, err)
			}
			part = earlier
			part.IsCarriedOver = true
		} else {
			omission := claimdata.Omission{Claim: v.Claim, Reason: cause.Error(), Missing: true}
			u.state.index.Omitted = append(u.state.index.Omitted, omission)
		}
		u.addPart(part, FailureOf(cause, u.in))
	}
	return nil
}
