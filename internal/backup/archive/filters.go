package archive

import (
	"archive/tar"
	"errors"
	"io"
	"path"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// A restore may need only some entries of a stored volume: an inner directory, or the subPaths of an application.
// VerifyAhead measures those, and finds the hard links among them whose content is stored under another name.

// A filterKey names an inner directory, or the paths that Select has chosen in any volume.
type filterKey struct {
	claim      string
	isSelected bool
}

// Stored returns the volume whose entries include the files of a claim or a host path, and the relative path of those
// files, which is "" for that volume itself. The volume is nil if the archive does not have the files.
func (i Index) Stored(claim string) (_ *claimdata.Volume, relative string) {
	for _, v := range i.Volumes {
		if v.Claim == claim {
			return v, ""
		}
		for _, inner := range v.Inner {
			if inner.Claim == claim {
				return v, inner.Relative
			}
		}
	}
	return nil, ""
}

// Select makes VerifyAhead measure some paths of a volume; see Filter.
func (r *Reader) Select(claim string, only []string) {
	_, relative := r.Stored(claim)
	r.filters[filterKey{claim, true}] = &claimdata.Filter{Dir: relative, Only: only}
}

// Filter returns the filter that turns the entries of a stored volume into those of a claim, or of the claim's selected
// paths. It is nil if all entries are needed.
func (r *Reader) Filter(claim string, isSelected bool) *claimdata.Filter {
	return r.filters[filterKey{claim, isSelected}]
}

// addInnerFilters adds the filters of all inner directories.
func (r *Reader) addInnerFilters() {
	r.filters = map[filterKey]*claimdata.Filter{}
	for _, v := range r.Volumes {
		for _, inner := range v.Inner {
			r.filters[filterKey{claim: inner.Claim}] = &claimdata.Filter{Dir: inner.Relative}
		}
	}
}

// largeFile is the size from which a learner remembers a file, in case a hard link to that file follows. Its memory
// would otherwise grow with all files.
const largeFile = 256 << 10

// learner returns the function that passes the entries of a volume to its filters.
func (r *Reader) learner(v *claimdata.Volume) func(h *tar.Header, bytes int64) {
	var filters []*claimdata.Filter
	for key, filter := range r.filters {
		if stored, _ := r.Stored(key.claim); stored == v {
			filters = append(filters, filter)
		}
	}
	sizes := map[string]int64{}
	return func(h *tar.Header, bytes int64) {
		switch {
		case len(filters) == 0:
		case h.Typeflag == tar.TypeLink:
			bytes = max(sizes[path.Clean(h.Linkname)], 1)
		case bytes >= largeFile:
			sizes[path.Clean(h.Name)] = bytes
		}
		for _, filter := range filters {
			filter.Learn(h, bytes)
		}
	}
}

// ErrStream is returned for a backup that cannot be read a second time.
var ErrStream = errors.New("a stream can be read only once: save the backup to a file, and restore from that")

// Again returns another reader of a verified backup, which is at the first volume. The caller closes it.
func (r *Reader) Again() (*Reader, error) {
	if !r.Verified {
		return nil, ErrStream
	}
	again := &Reader{name: r.name, keyFile: r.keyFile, Verified: true}
	err := again.begin(io.NewSectionReader(r.secondReading, 0, r.secondReading.Size()))
	if err == nil {
		again.retracted = r.retracted
		again.omitRetracted()
		err = again.SkipFiles()
	}
	if err != nil {
		again.Close()
		return nil, err
	}
	return again, nil
}
