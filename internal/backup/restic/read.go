package restic

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/brief"
)

// The calls in this file take no lock, so they work on storage that is full or read-only.

// probeRetries is how often the first request to a repository is repeated.
const probeRetries = 3

// Dump writes a file of a snapshot to w, or a directory as a tar archive.
func (c *Client) Dump(ctx context.Context, snapshot, path string, w io.Writer) error {
	return c.run(ctx, call{args: []string{"dump", "--no-lock", snapshot, path}, stdout: w})
}

// LostBytes returns how much content "restic repair snapshots" has cut out of the files of a snapshot. That
// command leaves no mark, but it retains the summary.
func (c *Client) LostBytes(ctx context.Context, s Snapshot) (int64, error) {
	if s.Original == "" {
		return 0, nil
	}
	lost := s.Summary.Bytes
	handle := func(line []byte) {
		var node struct{ Size int64 }
		if json.Unmarshal(line, &node) == nil {
			lost -= node.Size
		}
	}
	err := c.run(ctx, call{args: []string{"ls", "--no-lock", "--json", s.ID}, stdout: &lineWriter{handle: handle}})
	return max(lost, 0), err
}

// Stat reports whether a snapshot has a path, and whether that is a directory.
func (c *Client) Stat(ctx context.Context, snapshot, path string) (exists, isDir bool, _ error) {
	handle := func(line []byte) {
		var node struct{ Path, Type string }
		// JSON has U+FFFD in place of each byte that is not UTF-8, as has a conversion to runes.
		if json.Unmarshal(line, &node) == nil && node.Path == string([]rune(path)) {
			exists, isDir = true, node.Type == "dir"
		}
	}
	err := c.run(ctx, call{args: []string{"ls", "--no-lock", "--json", snapshot, path}, stdout: &lineWriter{handle: handle}})
	return exists, isDir, err
}

// A Node is a file or directory of a snapshot.
type Node struct {
	// Path has U+FFFD in place of each byte that is not UTF-8.
	Path  string
	Type  string
	Size  int64
	Inode uint64
}

// List calls visit for some paths of a snapshot, and for all that is below them.
func (c *Client) List(ctx context.Context, snapshot string, paths []string, visit func(Node)) error {
	handle := func(line []byte) {
		var node Node
		if json.Unmarshal(line, &node) == nil && node.Path != "" {
			visit(node)
		}
	}
	return c.run(ctx, call{args: append([]string{"ls", "--no-lock", "--json", "--recursive", snapshot}, paths...), stdout: &lineWriter{handle: handle}})
}

// CopyArgs returns the arguments with which restic copies a file, or the content of a directory, into the
// directory that an additional --target names.
func CopyArgs(snapshot, file string, isDir bool) []string {
	if isDir {
		return []string{"restore", snapshot + ":" + file}
	}
	return []string{"restore", snapshot + ":" + filepath.Dir(file), "--include", escapePattern("/" + filepath.Base(file))}
}

// Restore describes files to restore.
type Restore struct {
	Snapshot string
	// Path is the directory in the snapshot whose content is created in Target.
	Path   string
	Target string
	// Only, if not empty, lists the files and directories to restore, relative to Path.
	Only []string
	// NoXattrs omits extended attributes, which the filesystem of Target may not support.
	NoXattrs bool
	// Progress, if set, is called with each amount of data that has been written.
	Progress func(bytes int64)
}

// An UnreadableError names the files and directories that the repository cannot provide. All others were
// restored. The named files may exist, with zeros in place of the damage.
type UnreadableError struct {
	// Paths are sorted, and begin with a slash. Each byte that is not UTF-8 is replaced by U+FFFD.
	Paths []string
}

func (e *UnreadableError) Error() string {
	quoted := make([]string, len(e.Paths))
	for i, name := range e.Paths {
		quoted[i] = strconv.Quote(name)
	}
	return "the repository is damaged, and cannot provide " + brief.List(quoted, ", ")
}

// restoreEnded is how restic ends a restore that has got through all files in spite of errors.
var restoreEnded = regexp.MustCompile(`There were \d+ errors$`)

// Restore restores files. If only some of them are damaged, the error is an *UnreadableError.
func (c *Client) Restore(ctx context.Context, r Restore) error {
	counter := progressCounter{report: r.Progress}
	handle := func(line []byte) {
		var event struct {
			Done  int64 `json:"bytes_restored"`
			Files int64 `json:"files_restored"`
		}
		if json.Unmarshal(line, &event) == nil {
			counter.setTotals(event.Done, event.Files)
		}
	}
	// The files inherit the SELinux label of the target, which restic would otherwise try to remove.
	args := []string{"restore", "--no-lock", "--json", "--sparse", "--exclude-xattr", "security.selinux", "--target", r.Target}
	if r.NoXattrs {
		args = append(args, "--exclude-xattr", "*")
	}
	for _, file := range r.Only {
		args = append(args, "--include", escapePattern("/"+file))
	}

	unreadable := sets.New[string]()
	onlyDamage := true
	classify := func(file, message string) bool {
		// A file without any readable content is never created, so its links and attributes fail too.
		followsDamage := len(unreadable) > 0 && hasVanished(message)
		if !followsDamage && (strings.Contains(message, r.Target) || causeOf(message) != nil) {
			onlyDamage = false
		}
		unreadable.Insert(file)
		return false
	}
	err := c.run(ctx, call{args: append(args, r.Snapshot+":"+r.Path), stdout: &lineWriter{handle: handle}, tolerate: classify, progress: &counter})
	if failure, ok := errors.AsType[*Error](err); ok && onlyDamage && len(unreadable) > 0 && restoreEnded.MatchString(failure.Message) {
		return &UnreadableError{Paths: sets.List(unreadable)}
	}
	return err
}
