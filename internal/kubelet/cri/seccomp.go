package cri

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// maxProfileSize bounds the seccomp profiles that are inspected, in bytes.
const maxProfileSize = 1 << 20

// explainSeccomp adds the cause and its remedy to an error of the runtime about a localhost profile that is not
// JSON. The runtime reads the file itself, and reports only an invalid character.
func explainSeccomp(err error, profile string) error {
	if profile == "" || !strings.Contains(err.Error(), "seccomp") {
		return err
	}
	data, _, errRead := regularfile.ReadAll(profile, maxProfileSize)
	if errRead != nil || json.Valid(data) {
		return err
	}
	text := textfile.DecodeVerbatim(data)
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(any))); ok {
		line := 1 + bytes.Count(text[:syntax.Offset], []byte("\n"))
		return fmt.Errorf("%w; correct line %d of the profile, which must be JSON without comments or trailing commas", err, line)
	}
	return fmt.Errorf("%w; save the profile as UTF-8 without a byte order mark", err)
}
