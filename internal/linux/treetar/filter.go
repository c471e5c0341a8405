package treetar

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
)

// ErrLinkedOutside is returned for a file that a Filter selects, if its content has passed under another name.
var ErrLinkedOutside = errors.New("it is a hard link to a file that is not restored")

// A Filter selects some entries of a stream that [Writer.WriteTree] has written.
//
// Only the first name of a file has its content, and that name may not be selected. A filter therefore learns from
// a first reading of the stream which other files it needs. Without that reading, such a file is an error.
type Filter struct {
	// Dir is the subdirectory that becomes the top of the result, or "".
	Dir string
	// Only is as in a [Tree] whose top is Dir.
	Only []string

	// Usage is what the selected entries occupy, and Found has the paths of Only that exist. Learn sets them.
	Usage Usage
	Found []string
	// renamed has the selected name of each file whose first name is not selected, by that first name.
	renamed map[string]string
}

// selects returns the name that an entry has in the result, if it is selected.
func (f *Filter) selects(name string, isDir bool) (_ string, ok bool) {
	name = path.Clean(name)
	switch {
	case f.Dir == "":
	case name == f.Dir:
		name = "."
	case strings.HasPrefix(name, f.Dir+"/"):
		name = name[len(f.Dir)+1:]
	default:
		return "", false
	}
	only := part(f.Only)
	return name, only.covers(name) || (isDir && only.isParent(name))
}

// Learn is called for each entry of the first reading. bytes is the size of the entry's content without holes. For a
// hard link, that is the content of its target.
func (f *Filter) Learn(h *tar.Header, bytes int64) {
	isDir := h.Typeflag == tar.TypeDir
	name, ok := f.selects(h.Name, isDir)
	if !ok {
		return
	}
	if slices.Contains(f.Only, name) {
		f.Found = append(f.Found, name)
	}
	if h.Typeflag == tar.TypeLink {
		if _, isKnown := f.linkTarget(h); isKnown {
			bytes = 0
		} else {
			if f.renamed == nil {
				f.renamed = map[string]string{}
			}
			f.renamed[path.Clean(h.Linkname)] = name
		}
	}
	f.Usage.Add(bytes, isDir)
}

// linkTarget returns the name in the result that has the content of a hard link.
func (f *Filter) linkTarget(h *tar.Header) (_ string, ok bool) {
	if name, ok := f.renamed[path.Clean(h.Linkname)]; ok {
		return name, true
	}
	return f.selects(h.Linkname, false)
}

// Apply returns the selected entries of a stream. It reads the stream to its end.
func (f *Filter) Apply(stream Stream) Stream { return &filtered{Stream: stream, filter: f} }

type filtered struct {
	Stream
	filter *Filter
	hasTop bool
}

func (s *filtered) Next() (*tar.Header, error) {
	f := s.filter
	for {
		h, err := s.Stream.Next()
		if errors.Is(err, io.EOF) && f.Dir != "" && !s.hasTop {
			return nil, fmt.Errorf("the archive has no directory %s", f.Dir)
		}
		if err != nil {
			return nil, err
		}

		name, ok := f.selects(h.Name, h.Typeflag == tar.TypeDir)
		if !ok {
			name, ok = f.renamed[path.Clean(h.Name)]
		}
		if !ok {
			continue
		}
		s.hasTop = s.hasTop || name == "."
		h.Name = name
		if h.Typeflag == tar.TypeLink {
			if h.Linkname, ok = f.linkTarget(h); !ok {
				return nil, fmt.Errorf("%s: %w", name, ErrLinkedOutside)
			}
		}
		return h, nil
	}
}
