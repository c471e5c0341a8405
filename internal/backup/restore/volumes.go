package restore

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

var errMustVerify = errors.New("a volume would be changed before the end of the backup is read, because it is a raw device or there is no room for all claims at once: " +
	"save the backup to a file, which is verified first")

func excludeHint(refused *claimdata.RefusedError) shellword.Remedy {
	var flags shellword.Line
	for _, claim := range refused.Claims {
		flags = flags.Flag("--exclude-claim", claim)
	}
	return shellword.Remedyf("Nothing was changed. To restore the rest, add %s", flags)
}

// A Confirm returns an error unless the operator accepts that data is erased. A dry run calls it too, with what the
// restore would erase. A nil Confirm stands for a command that has no operator to ask. It accepts all but the erasure
// of a volume's present data for want of space, which the operator could not foresee.
type Confirm func(ctx context.Context, erasures []string) error

// ErrMustErase is matched by the error of a restore that has no space to keep the present data, and no operator to ask.
var ErrMustErase = errors.New("no data was changed: free some space, or give --yes to erase the present data")

func (confirm Confirm) ask(ctx context.Context, plan *claimdata.Plan) error {
	if erasures := plan.Erasures(); confirm != nil && len(erasures) > 0 {
		return confirm(ctx, erasures)
	}
	if names := plan.ErasedForSpace(); len(names) > 0 {
		return fmt.Errorf("the disk is too full to keep the present data of %s in the trash; %w", strings.Join(names, ", "), ErrMustErase)
	}
	return nil
}

// announce prints the notes of a plan, which the operator must see before the plan is applied. For a dry
// run, it also prints what would happen to each claim.
func announce(progress claimdata.Progress, plan *claimdata.Plan, dryRun bool) {
	actions := map[claimdata.Action]string{
		claimdata.Fill:    "it would get the data of the backup",
		claimdata.Replace: "the data of the backup would replace its present data",
		claimdata.Leave:   "it would retain its present data",
		claimdata.Defer:   "it is a disk, and would be restored later, with --claim",
	}
	for _, c := range plan.Changes {
		action := actions[c.Action]
		if dryRun && action != "" {
			progress.Step(c.Volume.Claim + ": " + action)
		}
		for _, note := range c.Notes {
			progress.Step(c.Volume.Claim + ": " + note)
		}
	}
}

// A dataSource has the data of the volumes of a backup.
type dataSource interface {
	claimdata.Source
	// Verify reads the data of claims ahead of its use. It does nothing for data in the archive, which the
	// archive's reader verifies.
	Verify(ctx context.Context, claims []string) error
	Close()
}

// data returns the source of the data of the volumes: the repository, or the rest of the archive that r
// reads.
func (s Source) data(r *archive.Reader, claims archive.Selection, progress claimdata.Progress) dataSource {
	if s.remote != nil {
		noteOlderParts(r.Index, claims, progress)
		return &remoteSource{remote: s.remote, index: r.Index, partial: s.Partial, progress: progress}
	}
	return &volumeSource{backup: r, progress: progress}
}

// A volumeSource reads the volumes of a backup whose files have been read. It implements
// [claimdata.Source].
type volumeSource struct {
	backup   *archive.Reader
	progress claimdata.Progress
	next     int // the index of the first volume that has not been read
}

func (s *volumeSource) Volume(ctx context.Context, claim string) (claimdata.Stream, error) {
	for s.next < len(s.backup.Volumes) {
		if v := s.backup.Volumes[s.next]; v.Claim == claim {
			s.next++
			s.progress.Step(claim + ": restoring its data")
			return s.backup.EntriesOf(v), nil
		}
		if err := s.skip(ctx); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("%w: it has no data of claim %s", archive.ErrDamaged, claim)
}

func (s *volumeSource) Finish(ctx context.Context) error {
	if s.backup.Verified {
		return nil
	}
	for s.next < len(s.backup.Volumes) {
		if err := s.skip(ctx); err != nil {
			return err
		}
	}
	return s.backup.Finish()
}

// Verify does nothing, because VerifyAhead and Finish check the archive.
func (*volumeSource) Verify(context.Context, []string) error { return nil }

// Close does nothing, because the reader owns the archive.
func (*volumeSource) Close() {}

func (s *volumeSource) skip(ctx context.Context) error {
	v := s.backup.Volumes[s.next]
	s.next++
	s.progress.Begin(v.Claim+" (skipping)", v.Bytes)
	_, err := s.backup.SkipVolume(ctx, v, s.progress)
	return err
}
