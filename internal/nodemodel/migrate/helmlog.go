package migrate

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"regexp"
)

var (
	// chartLine matches the log lines about charts, and quotingKey the attributes that may have Helm's output.
	chartLine  = regexp.MustCompile(` component=charts |HelmChart `)
	quotingKey = regexp.MustCompile(` (err|reason|problem)="`)
)

// overwriteLines removes Helm's output from a log. It changes the file in place and keeps its length, so the log may
// be open for appending.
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
	copy(blank, `***"`)
	return start, blank
}
