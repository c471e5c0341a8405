package claimdata

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// A backup stores nested host directories that share hard links as one tree; see [Volume.Inner]. If a plan writes both
// /data and /data/films, it writes /data with the films in it, so that the links survive. Otherwise each directory is
// a volume like any other.

// treeTop returns where the top of the stored tree is on this host, or "" if the change has no such place.
func (c *Change) treeTop() string {
	v := c.Volume
	if len(v.Inner) > 0 {
		return c.at.path
	}
	if top, ok := strings.CutSuffix(c.at.path, "/"+v.Relative); ok && v.Relative != "" {
		return top
	}
	return ""
}

// innerPath returns the path of another change in the volume of c, if the new data of c has that change's files.
func (c *Change) innerPath(other *Change) (relative string, ok bool) {
	relative, isInside := fspath.Rel(other.at.path, c.at.path)
	return relative, isInside && relative != "." && c.treeTop() != "" && c.treeTop() == other.treeTop()
}

// includeInner ends the exclusion of the inner directories that are targets. They are excluded from the outer directory
// if the node would now back them up separately.
func (p *Plan) includeInner(c *Change) {
	for _, other := range p.Changes {
		if relative, ok := c.innerPath(other); ok {
			c.Excluded = slices.DeleteFunc(slices.Clone(c.Excluded), func(path string) bool { return path == relative })
		}
	}
}

// joinInner lets the outer changes write the data of their inner directories. All changes have their actions.
func (p *Plan) joinInner(ctx context.Context, options PlanOptions, refused *RefusedError) {
	outerFirst := slices.SortedStableFunc(slices.Values(p.Changes), func(a, b *Change) int { return len(a.at.path) - len(b.at.path) })
	for _, inner := range outerFirst {
		outer, relative := p.outerOf(inner)
		if outer == nil {
			continue
		}
		inner.Action = Share
		inner.Notes = nil
		inner.notef("it is restored along with %s, with which it shares files", outer.Volume.Label())

		for _, path := range inner.Excluded {
			outer.Excluded = append(slices.Clip(outer.Excluded), filepath.Join(relative, path))
		}
		outer.Action = Fill
		outer.Notes = nil
		if err := p.decide(ctx, outer, options); err != nil {
			refused.add(outer.Volume, err)
			return
		}
	}
}

// outerOf returns the change that can write the data of inner along with its own, or nil.
func (p *Plan) outerOf(inner *Change) (_ *Change, relative string) {
	if !inner.writes() || inner.isPartial() {
		return nil, ""
	}
	for _, c := range p.Changes {
		relative, ok := c.innerPath(inner)
		// A mount, or a directory that keeps its data, would be the enclave in place of the inner directory.
		isOwnEnclave := slices.ContainsFunc(c.enclaves, func(e enclave) bool { return e.path == relative && e.claim == inner.Volume.Claim })
		if ok && isOwnEnclave && c.writes() && c.covers(inner.at.path) {
			return c, relative
		}
	}
	return nil, ""
}
