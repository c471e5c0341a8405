package chartfiles

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

const (
	chartsDir     = "charts/"
	archiveSuffix = ".tgz"
)

// A subchart is a chart in the charts/ of another chart.
type subchart struct {
	// entry is the name of its archive or directory there.
	entry    string
	files    []File
	metadata Metadata
	// subcharts are the names of the charts in its own charts/.
	subcharts []string
	// digest is the same for a directory and for the archive that "helm package" creates from it.
	digest string
}

func (s subchart) isDirectory() bool { return path.Ext(s.entry) != archiveSuffix }

func (s subchart) equal(other subchart) bool { return s.digest == other.digest }

// An unpacker reads nested archives, up to a total size.
type unpacker struct {
	left int // bytes
}

// split returns a chart's own files, and its subcharts.
func (u *unpacker) split(files []File) (own []File, subcharts []subchart, _ error) {
	entries := map[string][]File{}
	for _, f := range files {
		name, isSubchart := strings.CutPrefix(f.Name, chartsDir)
		entry, rest, isInDirectory := strings.Cut(name, "/")
		switch {
		case !isSubchart:
			own = append(own, f)
		case strings.IndexAny(entry, "_.") == 0: // Helm ignores it
		case isInDirectory:
			entries[entry] = append(entries[entry], File{Name: rest, Data: f.Data})
		case path.Ext(entry) == archiveSuffix:
			unpacked, err := u.unpack(f.Data)
			if err != nil {
				return nil, nil, fmt.Errorf("%s: %w", f.Name, err)
			}
			entries[entry] = unpacked
		}
	}

	for _, entry := range slices.Sorted(maps.Keys(entries)) {
		s, err := u.describe(entry, entries[entry])
		if err != nil {
			return nil, nil, fmt.Errorf("%s%s: %w", chartsDir, entry, err)
		}
		subcharts = append(subcharts, s)
	}
	return own, subcharts, nil
}

func (u *unpacker) unpack(archive []byte) (files []File, _ error) {
	err := Read(archive, func(name string, content io.Reader) {
		data, _ := io.ReadAll(io.LimitReader(content, int64(u.left))) // Read returns the error
		u.left -= HeaderSize + len(data)
		if _, name, inTop := strings.Cut(name, "/"); inTop && u.left >= 0 {
			files = append(files, File{Name: name, Data: data})
		}
	})
	if u.left < 0 {
		return nil, ErrTooLarge
	}
	return files, err
}

// describe returns the subchart that has these files.
func (u *unpacker) describe(entry string, files []File) (subchart, error) {
	metadata, err := ParseMetadata(files)
	if err != nil {
		return subchart{}, err
	}
	own, subcharts, err := u.split(files)
	if err != nil {
		return subchart{}, err
	}

	// "helm package" rewrites Chart.yaml and Chart.lock, drops byte order marks, and unpacks the subcharts.
	s := subchart{entry: entry, files: files, metadata: metadata}
	var parts []string
	for _, f := range own {
		if f.Name != ChartFile && f.Name != "Chart.lock" {
			parts = append(parts, fmt.Sprintf("%s %x", f.Name, sha256.Sum256(bytes.TrimPrefix(f.Data, []byte("\uFEFF")))))
		}
	}
	for _, sub := range subcharts {
		s.subcharts = append(s.subcharts, sub.metadata.Name)
		parts = append(parts, sub.digest)
	}
	slices.Sort(parts)
	encoded, err := json.Marshal([]any{metadata, parts})
	s.digest = fmt.Sprintf("%x", sha256.Sum256(encoded))
	return s, err
}

// Contains reports whether a file of a chart's archive, or of an archive in it, matches an expression. Markdown files
// do not count. The result is also true if the archive cannot be read.
func Contains(archive []byte, expression *regexp.Regexp) bool {
	u := unpacker{left: maxUnpacked}
	return u.contains(archive, expression)
}

func (u *unpacker) contains(archive []byte, expression *regexp.Regexp) bool {
	files, err := u.unpack(archive)
	return err != nil || slices.ContainsFunc(files, func(f File) bool {
		if path.Ext(f.Name) == archiveSuffix && strings.Contains(f.Name, chartsDir) {
			return u.contains(f.Data, expression)
		}
		return path.Ext(f.Name) != ".md" && expression.Match(f.Data)
	})
}
