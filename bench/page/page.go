// Package page writes benchmark results into a documentation page. It rejects a run on a busy host
// before the run starts, and names the measured version above each table.
package page

import (
	"fmt"
	"os"
	"strings"
)

// Replace puts text between the marker lines of a section of a file,
//
//	<!-- begin PART: written by make bench -->
//	<!-- end PART -->
//
// and leaves the rest unchanged. It returns an error if the markers are missing. The text must come
// from a run that started with [Begin] or [RequireQuiet].
func Replace(file, part, text string) error {
	before, after, err := readAround(file, part)
	if err != nil {
		return err
	}
	return os.WriteFile(file, []byte(before+"\n\n"+strings.TrimSpace(text)+"\n\n"+after), 0o644)
}

// readAround returns the text of a file before and after a section. Both include their marker.
func readAround(file, part string) (before, after string, err error) {
	old, err := os.ReadFile(file)
	if err != nil {
		return "", "", err
	}
	first, last := fmt.Sprintf("<!-- begin %s: written by make bench -->", part), fmt.Sprintf("<!-- end %s -->", part)
	before, rest, ok := strings.Cut(string(old), first)
	if !ok {
		return "", "", fmt.Errorf("%s: no line %q", file, first)
	}
	_, after, ok = strings.Cut(rest, last)
	if !ok {
		return "", "", fmt.Errorf("%s: no line %q after the beginning of the part", file, last)
	}
	return before + first, last + after, nil
}
