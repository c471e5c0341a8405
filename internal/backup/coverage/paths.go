package coverage

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
)

// The limits of the paths that one claim excludes. The index of a backup has each of them twice, and is shared by
// all namespaces.
const (
	maxExcludedPaths = 500
	maxExcludedBytes = 16 << 10
)

// ParseExcludePaths parses paths inside a volume, which commas or line breaks separate.
func ParseExcludePaths(text string) (paths []string, _ error) {
	if len(text) > maxExcludedBytes {
		return nil, errTooManyExclusions
	}
	for field := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || r == '\n' }) {
		field = strings.TrimSpace(field)
		if field == "" {
			continue
		}
		if !filepath.IsLocal(field) || filepath.Clean(field) == "." || strings.ContainsAny(field, "*?") {
			return nil, fmt.Errorf(`invalid path %.200q in the annotation %s: use paths relative to the top of the volume, without wildcards, such as "cache, media/thumbs"`,
				field, wellknown.BackupExcludePaths)
		}
		paths = append(paths, filepath.Clean(field))
	}
	if len(paths) > maxExcludedPaths {
		return nil, errTooManyExclusions
	}
	return paths, nil
}

var errTooManyExclusions = fmt.Errorf("the annotation %s may have %d paths and %d bytes: exclude whole directories",
	wellknown.BackupExcludePaths, maxExcludedPaths, maxExcludedBytes)
