package archive

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// ErrIndexFull is the reason for omitting a claim that Fit has removed.
var ErrIndexFull = errors.New("the index of the backup is full, and the claim's namespace takes the largest share: delete unused claims there, or exclude fewer paths")

const (
	// maxNamed is the number of removed claims that Fit names. It only counts the others.
	maxNamed = 20
	// namedIndexBytes and namedTagBytes are the space for that. A claim's name has up to 317 bytes.
	namedIndexBytes = (maxNamed + 1) << 10
	namedTagBytes   = maxNamed * 330
)

// Fit removes claims from an index until it is small enough, and returns their names; see [coverage.Overflow]. The index
// then reports their data as missing. Without Fit, the claims of one namespace could fail the backup of all others.
func (i *Index) Fit() sets.Set[string] { return i.fit(nil) }

// FitRun is Fit for a backup in a repository, whose tags have a limit too.
func (i *Index) FitRun() sets.Set[string] {
	limit := int64(catalog.MaxTagBytes - namedTagBytes)
	costs := map[string]int64{}
	for name := range i.expected() {
		if coverage.IsClaim(name) {
			costs[name] = catalog.TagBytes(name)
		} else {
			limit -= catalog.TagBytes(name)
		}
	}
	return i.fit(coverage.Overflow(costs, limit))
}

// expected returns the names of all that the backup has, or was meant to have.
func (i Index) expected() sets.Set[string] {
	names := sets.New[string]()
	for _, v := range i.Volumes {
		names.Insert(v.Claim)
	}
	for _, p := range i.Parts {
		names.Insert(p.Name)
	}
	for _, o := range i.Omitted {
		if o.Missing {
			names.Insert(o.Claim)
		}
	}
	return names
}

// fit removes the given claims, and as many others as indexLimit requires.
func (i *Index) fit(claims sets.Set[string]) sets.Set[string] {
	costs := i.without(claims.Has).costs()
	limit := indexLimit - namedIndexBytes - encodedSize(i.without(coverage.IsClaim))
	removed := coverage.Overflow(costs, limit).Union(claims)
	if len(removed) == 0 {
		return nil
	}

	missing := sets.List(removed.Intersection(i.expected()))
	named := missing[:min(len(missing), maxNamed)]
	*i = i.without(removed.Has)
	for _, claim := range named {
		i.Omitted = append(i.Omitted, claimdata.Omission{Claim: claim, Reason: ErrIndexFull.Error(), Missing: true})
	}
	if more := len(removed) - len(named); more > 0 {
		reason := fmt.Sprintf("the data of %d more claims, whose names do not fit into the index", more)
		i.Omitted = append(i.Omitted, claimdata.Omission{Reason: reason})
	}
	return removed
}

// Omit replaces all that the index says about the claims of some omissions with those omissions.
func (i *Index) Omit(omitted ...claimdata.Omission) {
	claims := sets.New[string]()
	for _, o := range omitted {
		claims.Insert(o.Claim)
		if v := i.Volume(o.Claim); v != nil {
			for _, inner := range v.Inner {
				omitted = append(omitted, claimdata.Omission{Claim: inner.Claim, Reason: o.Reason, Missing: o.Missing})
			}
		}
	}
	*i = i.without(claims.Has)
	i.Omitted = append(i.Omitted, omitted...)
}

// without returns a copy of the index that has no entries for the names that match.
func (i Index) without(matches func(name string) bool) Index {
	i.Volumes = slices.DeleteFunc(slices.Clone(i.Volumes), func(v *claimdata.Volume) bool { return matches(v.Claim) })
	i.Parts = slices.DeleteFunc(slices.Clone(i.Parts), func(p Part) bool { return matches(p.Name) })
	i.Omitted = slices.DeleteFunc(slices.Clone(i.Omitted), func(o claimdata.Omission) bool { return matches(o.Claim) })
	return i
}

// costs returns the bytes that each claim takes in the index.
func (i Index) costs() map[string]int64 {
	costs := map[string]int64{}
	add := func(name string, entry any) {
		if coverage.IsClaim(name) {
			costs[name] += encodedSize(entry)
		}
	}
	for _, v := range i.Volumes {
		add(v.Claim, v)
	}
	for _, p := range i.Parts {
		add(p.Name, p)
	}
	for _, o := range i.Omitted {
		add(o.Claim, o)
	}
	return costs
}

// encodedSize returns the bytes that a value takes as an element of one of the index's lists. A value that cannot be
// encoded, such as a time after the year 9999, fits into no index.
func encodedSize(value any) int64 {
	const prefix = "    "
	encoded, err := json.MarshalIndent(value, prefix, "  ")
	if err != nil {
		return indexLimit
	}
	return int64(len(prefix) + len(encoded) + len(",\n"))
}
