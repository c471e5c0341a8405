package backupfile

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/nodestate"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// survey adds the selected volumes to the index, and names all other volumes as omitted. It returns the
// volumes that are not selected and whose data cannot be read.
func (b *creation) survey(ctx context.Context, session *claimdata.Session, s *nodestate.State) (unreadable []string, _ error) {
	for _, w := range s.Host.Warnings(b.Settings.Backups) {
		b.Progress.Step(fmt.Sprintf("Warning: %s: %q: %s: %s", w.Object, w.Field, w.Message, w.Hint))
	}
	covered := s.Coverage
	b.targets = covered.Targets
	if err := b.checkSelection(s.Objects); err != nil {
		return nil, err
	}

	b.Progress.Step("measuring the volumes")
	session.SetObjects(s.Objects)
	index := &s.Index
	var included []coverage.Target
	for _, t := range covered.Targets {
		if !b.Claims.Has(t.Claim) {
			index.Omitted = append(index.Omitted, notSelected(t.Claim))
			if !t.IsExcluded() && session.Check(ctx, t.Volume) != nil {
				unreadable = append(unreadable, t.Claim)
			}
			continue
		}
		omitted, isIncluded := b.surveyTarget(ctx, session, t)
		index.Omitted = append(index.Omitted, omitted...)
		if isIncluded {
			t.Mode = wellknown.BackupConsistent // A file has no other mode.
			included = append(included, t)
			index.Volumes = append(index.Volumes, t.Volume)
		}
	}
	for _, tree := range covered.Trees(included) {
		join(ctx, session, index, tree)
	}

	for _, o := range covered.Omitted {
		switch {
		case o.Missing && !b.Claims.Has(o.Claim):
			o = notSelected(o.Claim)
		case o.Missing:
			o.Reason += "; " + string(coverage.ClaimHint())
		}
		index.Omitted = append(index.Omitted, o)
	}
	for _, gap := range slices.Concat(covered.Gaps, covered.DiskGaps(index.Omitted)) {
		if b.Claims.Has(gap.Path) {
			index.Omitted = append(index.Omitted, omissionOf(gap))
		}
	}
	index.Omitted = append(index.Omitted, b.Gate.Unbound(ctx, s.Objects)...)
	return unreadable, context.Cause(ctx)
}

// join makes the inner directories of a tree a part of the outer one.
func join(ctx context.Context, session *claimdata.Session, index *archive.Index, tree coverage.Tree) {
	tree.Join()
	outer := tree.Outer.Volume
	index.Volumes = slices.DeleteFunc(index.Volumes, func(v *claimdata.Volume) bool { return slices.Contains(outer.Inner, v) })
	if _, err := session.Survey(ctx, outer); err != nil {
		index.Omit(claimdata.Omission{Claim: outer.Claim, Reason: err.Error(), Missing: true})
	}
}

// surveyTarget returns what the backup omits of a selected volume, and whether it has that volume. Naming a volume on
// the command line is a choice, which overrides an exclusion and the limit of its size.
func (b *creation) surveyTarget(ctx context.Context, session *claimdata.Session, t coverage.Target) (_ []claimdata.Omission, isIncluded bool) {
	isNamed := slices.Contains(b.Claims.Only, t.Claim)
	if t.IsExcluded() && !isNamed {
		return t.Omissions(), false
	}
	for _, name := range b.Claims.Except {
		if relative, ok := fspath.Rel(name, t.Claim); ok && relative != "." && filepath.IsAbs(name) {
			t.Omit(append(slices.Clone(t.Uncovered), relative))
		}
	}
	var omitted []claimdata.Omission
	err := cmp.Or(t.Err, b.failed[t.Claim])
	if err == nil {
		omitted, err = session.Survey(ctx, t.Volume)
	}
	if err != nil {
		return []claimdata.Omission{{Claim: t.Claim, Reason: err.Error(), Missing: true}}, false
	}
	if gap, mustWait := t.SizeGap(); mustWait && !isNamed {
		return []claimdata.Omission{omissionOf(gap)}, false
	}
	t.Mode = wellknown.BackupConsistent
	return append(omitted, t.Omissions()...), true
}

// checkSelection checks the names on the command line.
func (b *creation) checkSelection(objects claimdata.Objects) error {
	isTarget := func(name string) bool {
		return slices.ContainsFunc(b.targets, func(t coverage.Target) bool { return t.Claim == name })
	}
	for _, name := range b.Claims.Only {
		if isTarget(name) {
			continue
		}
		if filepath.IsAbs(name) {
			return fmt.Errorf("--claim %s: it is neither a hostPath volume with data, nor in backups.paths", name)
		}
		if _, err := objects.Find(name); err != nil {
			return fmt.Errorf("--claim %s: %w", name, err)
		}
	}
	for _, name := range b.Claims.Except {
		if _, exists := b.Gate.Host().FileType(name); objects.Claim(name) == nil && (!filepath.IsAbs(name) || !exists) {
			b.Progress.Step(fmt.Sprintf("Warning: --exclude-claim %s: the node has no such claim or path", name))
		}
	}
	return nil
}

func notSelected(name string) claimdata.Omission {
	return claimdata.Omission{Claim: name, Reason: "it is excluded"}
}

// omissionOf includes the remedy, because no status reports the gaps of a backup file.
func omissionOf(gap coverage.Gap) claimdata.Omission {
	o := gap.Omission()
	o.Reason += "; " + string(gap.Hint)
	return o
}
