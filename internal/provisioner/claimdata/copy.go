package claimdata

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// A Copy gives one volume the files of another, which stays unchanged. The files reach their volume as those of a
// restore do, so a crash leaves it with all of its old files or all of the new.
type Copy struct {
	From, To *Volume
	// Replace permits a destination that has files. They go to the trash.
	Replace bool
	// Done is set for a copy that has been made. It matters only to the copies around it.
	Done bool
}

// Subdirectory returns a directory inside a volume as a [HostDirectory]. With "", it returns the volume.
func (s *Session) Subdirectory(ctx context.Context, v *Volume, subPath string) (*Volume, error) {
	if subPath == "" {
		return v, nil
	}
	at, err := s.locate(ctx, v)
	switch {
	case err != nil && (v.Kind != Path || !errors.Is(err, errLost)):
		return nil, err
	case !filepath.IsLocal(subPath):
		return nil, fmt.Errorf("%q leads outside the volume", subPath)
	case isDevice(at.path):
		return nil, fmt.Errorf("the directory %q is on a device, which the node can copy only as a whole", subPath)
	default:
		return HostDirectory(filepath.Join(at.path, subPath)), nil
	}
}

// CheckCopies returns an error unless all copies can be made, and fit their disks together. It changes no data, and
// ignores the node's own pods, which the caller then stops.
func (s *Session) CheckCopies(ctx context.Context, copies []Copy) error {
	source, err := s.newCopySource(ctx, copies)
	if err != nil {
		return err
	}
	_, err = source.plan(ctx, source.pending(), true)
	return err
}

// Copy makes one of some copies that have passed CheckCopies. No pod may use either volume. If a container
// can write the source once the files are copied, the destination stays unchanged.
func (s *Session) Copy(ctx context.Context, copies []Copy, index int) error {
	return s.Exclude(ctx, []string{copies[index].From.Claim}, func(ctx context.Context) error {
		source, err := s.newCopySource(ctx, copies)
		if err != nil {
			return err
		}
		c := source.copies[index]
		source.current = c

		plan, err := source.plan(ctx, []*locatedCopy{c}, false)
		if err != nil {
			return err
		}
		return plan.Apply(ctx, source)
	})
}

// A locatedCopy is a copy with the directories or devices of its volumes.
type locatedCopy struct {
	Copy
	from, to place
	// omitted are the destinations inside the source, and kept are the sources inside the destination. Both are relative
	// paths, and are set for a move into a subdirectory or out of one.
	omitted, kept []string
	// top is set by survey.
	top Attributes
}

// A copySource is the [Extractor] that reads other volumes of the node.
type copySource struct {
	session *Session
	copies  []*locatedCopy
	// current is the copy that is being made.
	current *locatedCopy
}

func (s *Session) newCopySource(ctx context.Context, copies []Copy) (*copySource, error) {
	source := &copySource{session: s}
	for _, c := range copies {
		from, err := s.locateForCopy(ctx, c.From)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", Describe(c.From.Claim), err)
		}
		to, err := s.locateForCopy(ctx, c.To)
		if err != nil && !errors.Is(err, errLost) {
			return nil, fmt.Errorf("%s: %w", Describe(c.To.Claim), err)
		}
		source.copies = append(source.copies, &locatedCopy{Copy: c, from: from, to: to})
	}

	for _, c := range source.copies {
		for _, other := range source.copies {
			if c.to.path == other.from.path || (other != c && fspath.Within(other.to.path, c.to.path)) {
				return nil, fmt.Errorf("%s is or contains another volume of the move: move them in separate edits", Describe(c.To.Claim))
			}
			if relative, isInside := fspath.Rel(other.to.path, c.from.path); isInside {
				c.omitted = append(c.omitted, relative)
			}
			if relative, isInside := fspath.Rel(other.from.path, c.to.path); isInside {
				c.kept = append(c.kept, relative)
			}
		}
	}
	return source, nil
}

func (s *Session) locateForCopy(ctx context.Context, v *Volume) (place, error) {
	if v.Kind == Block {
		return place{}, errors.New(`it is a raw device, which only "holdfast volume export CLAIM" and "holdfast volume import CLAIM" copy`)
	}
	return s.locate(ctx, v)
}

func (c *copySource) pending() []*locatedCopy {
	return slices.DeleteFunc(slices.Clone(c.copies), func(other *locatedCopy) bool { return other.Done })
}

// plan returns the plan for some of the copies, unless it would erase anything.
func (c *copySource) plan(ctx context.Context, copies []*locatedCopy, ignoreOwnPods bool) (*Plan, error) {
	s := c.session
	var targets []Target
	for _, next := range copies {
		need, err := s.surveyCopy(ctx, next, ignoreOwnPods)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", Describe(next.From.Claim), err)
		}
		targets = append(targets, Target{Volume: next.To, Need: need, Excluded: next.kept})
	}

	plan, err := s.Plan(ctx, targets, PlanOptions{Conflict: Overwrite, IgnoreOwnPods: ignoreOwnPods})
	if err != nil {
		return nil, err
	}
	for i, change := range plan.Changes {
		if change.Action == Replace && !copies[i].Replace {
			return nil, fmt.Errorf("%s already has files: to put them into the trash, add --overwrite", Describe(change.Volume.Claim))
		}
	}
	if erasures := plan.Erasures(); len(erasures) > 0 {
		return nil, fmt.Errorf("a move erases nothing, but this one would have to: %s; free some space, or remove those files yourself", erasures[0])
	}
	return plan, nil
}

// surveyCopy checks that all files of a source can be copied, and returns the space that they need.
func (s *Session) surveyCopy(ctx context.Context, c *locatedCopy, ignoreOwnPods bool) (need Usage, err error) {
	if err := s.checkUnwritten(c, ignoreOwnPods); err != nil {
		return need, err
	}
	// Both calls complete an interrupted restore of the source.
	if c.From.Kind == Disk && isDevice(c.from.path) {
		err = s.recoverDevice(ctx, c.From, c.from.path)
	} else {
		err = s.recoverTree(c.From, filesystem{dir: c.from.path})
	}
	if err != nil {
		return need, err
	}
	if inside := s.enclaves(c.from.path, nil); len(inside) > 0 {
		return need, fmt.Errorf("%s is %s, which a move does not copy", filepath.Join(c.from.path, inside[0].path), inside[0].description)
	}

	err = s.withSource(ctx, c, func(tree treetar.Tree) error {
		for _, relative := range c.kept {
			if exists(filepath.Join(tree.Dir, relative)) {
				return fmt.Errorf("its %q would take the place of the old copy: rename that first", relative)
			}
		}

		survey, err := treetar.Measure(ctx, tree)
		switch {
		case err != nil:
			return err
		case survey.TooDeep != nil:
			return survey.TooDeep
		case len(survey.Mounts) > 0:
			return fmt.Errorf("%s is another mount, which a move does not copy: unmount it first", filepath.Join(c.from.path, survey.Mounts[0]))
		}
		need = survey.Usage
		c.top, err = treetar.ReadAttributes(tree.Dir)
		return err
	})
	return need, err
}

// checkUnwritten returns an error if a container can write to the source of a copy.
func (s *Session) checkUnwritten(c *locatedCopy, ignoreOwnPods bool) error {
	if isDevice(c.from.path) {
		return nil // Copy excludes the claim's pods.
	}
	writers, err := s.writers(c.from.path, nil)
	if err != nil {
		return err
	}
	for _, w := range writers {
		if !w.own || !ignoreOwnPods {
			return fmt.Errorf("%s is in use by %s: stop that first, or wait for its end", c.From.Path, w)
		}
	}
	return nil
}

// withSource runs use with the files that a copy reads.
func (s *Session) withSource(ctx context.Context, c *locatedCopy, use func(treetar.Tree) error) error {
	return s.withTree(ctx, &member{Volume: c.From, at: c.from}, func(tree treetar.Tree) error {
		tree.Internal = append(tree.Internal, c.omitted...)
		return use(tree)
	})
}

// to returns the copy to a claim or a host directory.
func (c *copySource) to(claim string) *locatedCopy {
	return c.copies[slices.IndexFunc(c.copies, func(other *locatedCopy) bool { return other.To.Claim == claim })]
}

func (c *copySource) Top(claim string) Attributes { return c.to(claim).top }

func (c *copySource) Extract(ctx context.Context, claim, dir string, progress func(bytes int64)) error {
	return c.session.withSource(ctx, c.to(claim), func(tree treetar.Tree) error {
		warnings, err := treetar.Copy(ctx, tree, dir, progress)
		for _, warning := range warnings {
			c.session.progress.Step(fmt.Sprintf("Warning: %s: %s", claim, warning))
		}
		return err
	})
}

// Volume is called only for raw devices, which locateForCopy rejects.
func (*copySource) Volume(context.Context, string) (Stream, error) { return nil, errors.ErrUnsupported }

func (c *copySource) Finish(context.Context) error { return c.session.checkUnwritten(c.current, false) }
