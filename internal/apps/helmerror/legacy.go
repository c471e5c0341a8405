package helmerror

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Releases before 0.8.0 have stored errors unmasked, and the values of that time are unknown. This file removes
// Helm's output from those messages altogether.

// Removed stands for Helm's output in a message that an earlier release of Holdfast has stored.
const Removed = "Helm's message was removed when Holdfast was upgraded, because it could contain secrets"

// logMarker is the file next to the log which shows that [RemoveFromLog] has run.
const logMarker = ".helm-errors-removed"

var (
	// storedFailure matches the failure of a Helm command. Its first group is the part that Holdfast has written.
	storedFailure = regexp.MustCompile(`(?s)(the (?:installation|upgrade|rollback|removal) failed(?:: the hook \S+ \S+ did not succeed)?): .*`)

	// chartLine matches the log lines about charts, and quotingKey the attributes that may have Helm's output.
	chartLine  = regexp.MustCompile(` component=charts |HelmChart `)
	quotingKey = regexp.MustCompile(` (err|reason|problem)="`)
)

// RemoveFromMessage returns a stored message without Helm's output. It leaves other messages unchanged.
func RemoveFromMessage(message string) string {
	return storedFailure.ReplaceAllString(message, "$1: "+Removed)
}

// RemoveFromProblem is [RemoveFromMessage] for the message of a stored problem.
func RemoveFromProblem(p health.Problem) string {
	isOnlyOutput := p.Code == health.HelmReleaseFailed || p.Code == health.HelmObjectMissing
	if isOnlyOutput && !storedFailure.MatchString(p.Message) {
		return Removed // the error of a dry run has no prefix
	}
	return RemoveFromMessage(p.Message)
}

// RemoveFromLog overwrites Helm's output in the agent's log and in its rotated predecessor, once. It changes the
// files in place and keeps their length, so the log may be open for appending.
func RemoveFromLog(path string) error {
	marker := filepath.Join(filepath.Dir(path), logMarker)
	if _, err := os.Lstat(marker); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := errors.Join(overwriteLines(path), overwriteLines(path+".1")); err != nil {
		return err
	}
	return os.WriteFile(marker, nil, 0o600)
}

func overwriteLines(path string) (err error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	lines := bufio.NewReader(f)
	for offset := int64(0); ; {
		line, readErr := lines.ReadBytes('\n')
		if start, blank := blankedValue(line); blank != nil {
			if _, err := f.WriteAt(blank, offset+int64(start)); err != nil {
				return err
			}
		}
		offset += int64(len(line))

		if errors.Is(readErr, io.EOF) {
			return f.Sync()
		}
		if readErr != nil {
			return readErr
		}
	}
}

// blankedValue returns the replacement for the end of a log line, and where it begins. It returns nil for a line that
// cannot contain Helm's output.
func blankedValue(line []byte) (start int, blank []byte) {
	if !chartLine.Match(line) {
		return 0, nil
	}
	key := quotingKey.FindIndex(line)
	if key == nil {
		return 0, nil
	}
	start = key[1]
	blank = bytes.Repeat([]byte{' '}, len(bytes.TrimSuffix(line[start:], []byte{'\n'})))
	copy(blank, mask+`"`)
	return start, blank
}
