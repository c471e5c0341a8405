package restore

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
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
	var notes []volumeNote
	for _, c := range plan.Changes {
		action := actions[c.Action]
		if dryRun && action != "" {
			notes = append(notes, volumeNote{c.Volume.Claim, action})
		}
		for _, note := range c.Notes {
			notes = append(notes, volumeNote{c.Volume.Claim, note})
		}
	}
	printNotes(progress, notes)
}

// A volumeNote is something that the operator must know about one volume.
type volumeNote struct{ volume, text string }

// printNotes prints a line for each note. A text that many volumes have gets one line, which names all of them.
func printNotes(progress claimdata.Progress, notes []volumeNote) {
	for _, same := range brief.Group(notes, func(n volumeNote) string { return n.text }) {
		var volumes []string
		for _, n := range same {
			volumes = append(volumes, n.volume)
		}
		subject := volumes[0]
		if len(volumes) > 1 {
			subject = fmt.Sprintf("each of %d volumes (%s)", len(volumes), strings.Join(volumes, ", "))
		}
		progress.Step(subject + ": " + same[0].text)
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

// A backupSource is the dataSource of a backup, which can provide some paths of a volume without the others.
type backupSource interface {
	dataSource
	// measure returns those of some paths that the backup has in a volume, and what they occupy. If that is not known
	// yet, it returns all paths, and no usage.
	measure(ctx context.Context, claim string, only []string) (found []string, _ claimdata.Usage, _ error)
	// restrict makes the source provide only the paths that a plan replaces.
	restrict(plan *claimdata.Plan)
}

// selectedPaths implements the method restrict of a backupSource. It has the paths of each volume that is restricted.
type selectedPaths map[string][]string

func (s selectedPaths) restrict(plan *claimdata.Plan) {
	clear(s)
	for _, c := range plan.Changes {
		if len(c.Only) > 0 && c.Volume.Kind != claimdata.File {
			s[c.Volume.Claim] = c.Only
		}
	}
}

// data returns the source of the data of the volumes: the repository, or the rest of the archive that r
// reads.
func (s Source) data(r *archive.Reader, claims archive.Selection, progress claimdata.Progress) backupSource {
	if s.remote != nil {
		noteOlderParts(r.Index, claims, progress)
		return &remoteSource{remote: s.remote, selectedPaths: selectedPaths{}, index: r.Index, partial: s.Partial, progress: progress}
	}
	return &volumeSource{selectedPaths: selectedPaths{}, backup: r, current: r, progress: progress}
}

// checkStream returns an error if a backup is a stream that cannot serve a plan. A stream is read only once, and its
// checksum is known only at its end.
func checkStream(backup *archive.Reader, plan *claimdata.Plan) error {
	if backup.Verified {
		return nil
	}
	if plan.Early {
		return errMustVerify
	}
	readers := map[*claimdata.Volume]string{}
	for _, claim := range filledClaims(plan) {
		stored, _ := backup.Stored(claim)
		if first := readers[stored]; stored != nil && first != "" {
			return fmt.Errorf("%s and %s are stored as one tree, and must be written separately, but %w", first, claim, archive.ErrStream)
		}
		readers[stored] = claim
	}
	return nil
}

// A volumeSource reads the volumes of a backup whose files have been read. It implements
// [claimdata.Source].
type volumeSource struct {
	selectedPaths
	backup   *archive.Reader
	progress claimdata.Progress
	// current is backup, or a later reading of it. next is the index of the first volume that it has not read.
	current *archive.Reader
	next    int
}

func (s *volumeSource) measure(_ context.Context, claim string, only []string) ([]string, claimdata.Usage, error) {
	if !s.backup.Verified {
		return only, claimdata.Usage{}, nil
	}
	filter := s.backup.Filter(claim, true)
	return filter.Found, filter.Usage, nil
}

func (s *volumeSource) Volume(ctx context.Context, claim string) (claimdata.Stream, error) {
	stored, _ := s.backup.Stored(claim)
	position := slices.Index(s.backup.Volumes, stored)
	if position < 0 {
		return nil, fmt.Errorf("%w: it has no data of %s", archive.ErrDamaged, claim)
	}
	if position < s.next {
		again, err := s.backup.Again()
		if err != nil {
			return nil, err
		}
		s.Close()
		s.current, s.next = again, 0
	}
	for s.next < position {
		if err := s.skip(ctx); err != nil {
			return nil, err
		}
	}

	s.next++
	s.progress.Detail(claim + ": restoring its data")
	entries := s.current.EntriesOf(stored)
	if filter := s.backup.Filter(claim, len(s.selectedPaths[claim]) > 0); filter != nil {
		return filteredStream{filter.Apply(entries)}, nil
	}
	return entries, nil
}

// A filteredStream adds the remedy to the error of a filter that has not learned from a first reading.
type filteredStream struct{ claimdata.Stream }

func (s filteredStream) Next() (*tar.Header, error) {
	h, err := s.Stream.Next()
	if errors.Is(err, claimdata.ErrLinkedOutside) {
		return nil, fmt.Errorf("%w, and %w", err, archive.ErrStream)
	}
	return h, err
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

// Close ends a later reading. The caller owns the first.
func (s *volumeSource) Close() {
	if s.current != s.backup {
		s.current.Close()
	}
}

func (s *volumeSource) skip(ctx context.Context) error {
	v := s.backup.Volumes[s.next]
	s.next++
	s.progress.Begin(v.Claim+" (skipping)", v.Bytes)
	return s.current.SkipVolume(ctx, v, s.progress)
}
