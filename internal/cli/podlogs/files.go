package podlogs

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"io"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crilog"
)

// maxEntry bounds a line of a log file. Runtimes split a container's lines at 16 KiB by default.
const maxEntry = 16 << 20

// logName matches the name of a container's log file: its run's number and, if it was rotated, the time.
var logName = regexp.MustCompile(`^(\d+)\.log(?:\.(\d{8}-\d{6})(?:\.gz)?)?$`)

// logFiles returns the paths of the log files in a container's directory, oldest first.
func logFiles(dir string) ([]string, error) {
	type file struct{ name, run, rotated string }
	var files []file
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if match := logName.FindStringSubmatch(entry.Name()); match != nil && entry.Type().IsRegular() {
			files = append(files, file{match[0], match[1], cmp.Or(match[2], "active")}) // Letters sort after digits.
		}
	}
	compare := func(a, b file) int {
		return cmp.Or(cmp.Compare(len(a.run), len(b.run)), cmp.Compare(a.run, b.run), cmp.Compare(a.rotated, b.rotated))
	}
	slices.SortFunc(files, compare)

	var paths []string
	// A file that has just been compressed exists twice.
	for _, f := range slices.CompactFunc(files, func(a, b file) bool { return compare(a, b) == 0 }) {
		paths = append(paths, filepath.Join(dir, f.name))
	}
	return paths, err
}

// fileLines yields the time and text of the lines in consecutive log files, cut to limit bytes. It
// passes errors to fail, and continues with the next file.
func fileLines(files []*os.File, limit int, fail func(error)) iter.Seq[Line] {
	return func(yield func(Line) bool) {
		unfinished := map[crilog.Stream]Line{}
		finish := func(stream crilog.Stream) bool {
			line, found := unfinished[stream]
			delete(unfinished, stream)
			line.Text = strings.TrimSuffix(line.Text, "\r")
			if len(line.Text) > limit {
				line.Text = line.Text[:limit] + "…"
			}
			return !found || yield(line)
		}
		for _, file := range files {
			for entry := range fileEntries(file, fail) {
				line := unfinished[entry.Stream]
				line.Time = cmp.Or(line.Time, entry.Time)
				if len(line.Text) <= limit {
					line.Text += string(entry.Text)
				}
				unfinished[entry.Stream] = line
				if !entry.Partial && !finish(entry.Stream) {
					return
				}
			}
			// A line may continue after a rotation, but not in another run.
			if strings.HasSuffix(file.Name(), ".log") && (!finish(crilog.Stdout) || !finish(crilog.Stderr)) {
				return
			}
		}
	}
}

// fileEntries yields the entries of a log file. It skips other lines, such as the journal's header.
func fileEntries(file *os.File, fail func(error)) iter.Seq[crilog.Entry] {
	return func(yield func(crilog.Entry) bool) {
		var content io.Reader = file
		if strings.HasSuffix(file.Name(), ".gz") {
			var err error
			if content, err = gzip.NewReader(file); err != nil {
				fail(err)
				return
			}
		}
		lines := bufio.NewScanner(content)
		lines.Buffer(nil, maxEntry)
		for lines.Scan() {
			if entry, err := crilog.Parse(lines.Bytes()); err == nil && !yield(entry) {
				return
			}
		}
		fail(lines.Err())
	}
}
