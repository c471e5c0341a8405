package manifestdir

import (
	"bytes"
	"path"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// An observation records when a version of a file without a final newline was first seen.
type observation struct {
	version fingerprint
	since   time.Time
}

// unfinished returns how long to wait before parsing a file that may be half-written, or 0 if it
// can be parsed.
//
// Truncated YAML is usually still valid, with a shorter value or missing fields. Writers write in
// blocks, which rarely end at a newline. A file without a final newline is therefore parsed only
// after it has been unchanged for the settle time.
func (s *scanner) unfinished(name string, version fingerprint, modified time.Time, data []byte) time.Duration {
	if !endsInsideLine(name, data) {
		delete(s.unterminated, name)
		return 0
	}
	seen, ok := s.unterminated[name]
	if !ok || seen.version != version {
		seen = observation{version: version, since: time.Now()}
		// An old file is not being written.
		if age := time.Since(modified); age > s.settle {
			seen.since = seen.since.Add(-s.settle)
		}
		s.unterminated[name] = seen
	}
	return max(0, s.settle-time.Since(seen.since))
}

// endsInsideLine reports whether the last line lacks a newline and might continue. It is false for
// JSON, which is self-delimiting, and for a file that is already too large.
func endsInsideLine(name string, data []byte) bool {
	if len(data) > manifest.MaxFileSize {
		return false
	}
	data, err := textfile.Decode(data)
	if err != nil {
		return false // reported as a problem, which changes nothing
	}
	text := bytes.TrimSpace(data)
	isObject := bytes.HasPrefix(text, []byte("{")) && bytes.HasSuffix(text, []byte("}"))
	isJSON := isObject || strings.EqualFold(path.Ext(name), ".json")
	if len(text) == 0 || isJSON {
		return false
	}
	return data[len(data)-1] != '\n'
}
