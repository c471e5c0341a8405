package coverage

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
)

// ParseExcludePaths parses paths inside a volume, which commas or line breaks separate.
func ParseExcludePaths(text string) (paths []string, _ error) {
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
	return paths, nil
}
