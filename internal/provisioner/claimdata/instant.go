package claimdata

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// A member is one of the volumes that are read as of one instant.
type member struct {
	*Volume
	at place
	// scratch, if not nil, receives what is set aside of the volume.
	scratch *scratch
	// copy, if set, is a directory or an image in scratch that is read in place of the volume.
	copy string
}

// withTree runs use with the files of a volume.
func (g *Gate) withTree(ctx context.Context, m *member, use func(treetar.Tree) error) error {
	filesystem, err := openPinned(ctx, m.Volume, m.source(), false)
	if err != nil {
		return err
	}
	defer filesystem.close()
	tree := g.dataTree(filesystem.dir, m.omittedPaths...)
	tree.Dir = filesystem.pinned()
	tree.Only = m.at.only()
	return use(tree)
}

// source returns the path from which the volume is read.
func (m *member) source() string { return cmp.Or(m.copy, m.at.path) }

// discard removes what was set aside.
func (m *member) discard() error {
	if m.scratch == nil {
		return nil
	}
	err := m.scratch.remove()
	m.scratch = nil
	m.copy = ""
	return err
}

// A group is the volumes that are read as of one instant.
type group []*member

func (s *Session) newGroup(ctx context.Context, volumes []*Volume) (g group, _ error) {
	for _, v := range volumes {
		g = append(g, &member{Volume: v})
	}
	return g, g.each(ctx, s.recheck)
}

// A ClaimError is the failure of one of several volumes that are read together.
type ClaimError struct {
	Claim string
	Err   error

	isFile bool
}

func (e *ClaimError) Error() string { return fmt.Sprintf("%s: %v", label(e.Claim, e.isFile), e.Err) }

func (e *ClaimError) Unwrap() error { return e.Err }

// each calls do for each member, up to the first error. If there are several members, the error is a [ClaimError].
func (g group) each(ctx context.Context, do func(context.Context, *member) error) error {
	for _, m := range g {
		err := do(ctx, m)
		if err != nil && len(g) > 1 {
			return &ClaimError{Claim: m.Claim, Err: err, isFile: m.Kind == File}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (g group) discard() (err error) {
	for _, m := range g {
		err = errors.Join(err, m.discard())
	}
	return err
}

func (g group) String() string {
	names := make([]string, len(g))
	for i, m := range g {
		names[i] = m.Claim
	}
	return strings.Join(names, ", ")
}

// errInPlace is returned by a consumer that must read the volumes themselves, while they are frozen.
var errInPlace = errors.New("nothing can be set aside")

// A consumer is the destination of a consistent read: a tar stream or a repository.
type consumer interface {
	// prepare is called before the freeze, and setAside during it. Together they let read run after the
	// thaw. Both may return errInPlace.
	prepare(ctx context.Context, m *member) error
	setAside(ctx context.Context, m *member) error
	read(ctx context.Context, m *member) error
	// purpose describes setAside, and follows "its pods are frozen".
	purpose() string
}

// readAtInstant passes volumes to a consumer as they were at one instant, which it returns. It uses the
// first of these that works:
//
//  1. a btrfs snapshot, which pods do not notice;
//  2. what the consumer sets aside while the pods are frozen;
//  3. the volumes themselves, with the pods frozen until all is read.
func (s *Session) readAtInstant(ctx context.Context, g group, c consumer) (instant time.Time, err error) {
	defer func() { err = errors.Join(err, g.discard()) }()

	instant = time.Now()
	if len(g) == 1 && s.snapshot(ctx, g[0]) {
		s.progress.Detail(g.String() + ": reading a btrfs snapshot, without a freeze")
		return instant, g.each(ctx, c.read)
	}
	if err := g.discard(); err != nil {
		return instant, err
	}

	err = g.each(ctx, c.prepare)
	if err == nil {
		instant, err = s.whileFrozen(ctx, g, c.purpose(), c.setAside)
	}
	if err == nil {
		return instant, g.each(ctx, c.read)
	}
	if !errors.Is(err, errInPlace) {
		return instant, err
	}

	if err := g.discard(); err != nil {
		return instant, err
	}
	return s.whileFrozen(ctx, g, "until it is read", c.read)
}

// snapshot takes a btrfs snapshot of a volume, if that is possible and pods may be running.
func (s *Session) snapshot(ctx context.Context, m *member) (ok bool) {
	if s.agent == nil || m.Kind != Directory || m.hasSubvolumes {
		return false
	}
	var err error
	m.scratch, err = s.newScratch(ctx, m.at.pool)
	if err != nil || s.recheck(ctx, m) != nil || m.scratch.snapshot(m.at.path) != nil {
		return false
	}
	m.copy = m.scratch.data()
	return true
}

// whileFrozen calls do for each member while no pod of the node writes to any member, through whichever
// claim. It returns when the freeze began.
func (s *Session) whileFrozen(ctx context.Context, g group, purpose string, do func(context.Context, *member) error) (instant time.Time, _ error) {
	var request FreezeRequest
	err := g.each(ctx, func(_ context.Context, m *member) error {
		r, err := s.freezeRequest(m.Volume, m.at)
		request.Claims = append(request.Claims, r.Claims...)
		request.Pods = append(request.Pods, r.Pods...)
		return err
	})
	if err != nil {
		return instant, err
	}

	var pods []string
	err = s.requestFreeze(ctx, request, func(ctx context.Context, frozen []string) error {
		instant = time.Now()
		pods = frozen
		if len(pods) == 0 {
			s.progress.Detail(g.String() + ": reading; no pod of the node uses it")
		} else {
			s.progress.Detail(fmt.Sprintf("%s: its pods are frozen %s: %s", g, purpose, strings.Join(pods, ", ")))
		}
		if err := g.each(ctx, s.recheck); err != nil {
			return err
		}
		return g.each(ctx, do)
	})
	if err == nil && len(pods) > 0 {
		s.progress.Detail(fmt.Sprintf("%s: its pods were thawed after %v", g, time.Since(instant).Round(time.Millisecond)))
	}
	return instant, err
}

// recheck locates a volume, which a restore may have changed since its survey.
func (s *Session) recheck(ctx context.Context, m *member) (err error) {
	m.at, err = s.locate(ctx, m.Volume)
	if err != nil {
		return err
	}
	if err := s.checkWritten(m.Volume); err != nil || m.Kind == Block {
		return err
	}
	return s.withTree(ctx, m, func(tree treetar.Tree) error {
		if s.isSwapping(tree.Dir) {
			return errors.New("a restore of it was interrupted during the backup")
		}
		return nil
	})
}

// freezeRequest returns the pods to freeze while a volume is read, and warns of the writers that
// the node cannot freeze.
func (s *Session) freezeRequest(v *Volume, at place) (FreezeRequest, error) {
	r := FreezeRequest{Claims: []string{v.Claim}}
	for _, n := range s.neighbors(v, at.data()) {
		// The pods of a claim that is omitted from this volume write nothing that is read.
		relative, inside := fspath.Rel(n.dir, at.path)
		isOmitted := inside && slices.ContainsFunc(v.omittedPaths, func(omitted string) bool { return fspath.Within(relative, omitted) })
		if !isOmitted {
			r.Claims = append(r.Claims, n.claim)
		}
	}

	if isDevice(at.path) {
		return r, nil
	}
	writers, err := s.writersAmong(s.containers.List(), at.data(), v.omittedPaths)
	if err != nil {
		return r, err
	}

	for _, w := range writers {
		if w.own {
			r.Pods = append(r.Pods, types.UID(w.Pod))
		} else {
			s.progress.Step(fmt.Sprintf("Warning: %s may change while it is read, because it is in use by %s", v.Claim, w))
		}
	}
	return r, nil
}
