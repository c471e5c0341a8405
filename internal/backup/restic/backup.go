package restic

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Backup describes one snapshot to store.
type Backup struct {
	// Path is the absolute path that the data has in the snapshot.
	Path string
	// Mount is the directory to store, as a detached mount: a file descriptor of a mount that is attached
	// nowhere. If Mount is nil, the data is the content of File, from its present offset.
	Mount *os.File
	File  *os.File
	// DraftDir, if set, makes the snapshot a draft, which only serves as the parent of a later snapshot.
	// DraftDir precedes Path in the snapshot's list of paths, but not in its tree, so a draft is never the
	// latest snapshot of Path. A draft is stored even if some files are unreadable.
	DraftDir string

	Host string
	// Tags must contain neither commas nor the special characters of patterns.
	Tags []string
	// Parent is the snapshot that supplies unchanged files. Without it, all files are read.
	Parent string
	// InUse indicates that files may vanish while they are read, which is then no error.
	InUse bool
	// Omit and Skip list paths, relative to Mount, that are left out. A directory in Omit is stored empty.
	Omit []string
	Skip []string
	// Only, if set, is the only name in Mount that is stored.
	Only string

	// Progress, if set, is called with each amount of data that has been processed.
	Progress func(bytes int64)
}

// Stored is the result of a backup.
type Stored struct {
	Snapshot string `json:"snapshot_id"`
	Added    int64  `json:"data_added_packed"` // bytes
	// Time is the time of the snapshot, and Bytes the size of its files.
	Time  time.Time `json:"backup_start"`
	Bytes int64     `json:"total_bytes_processed"`
}

// Backup stores a snapshot. If a file cannot be stored, the error matches ErrFile, and restic is killed
// before it saves the snapshot. If restic has saved the snapshot nevertheless, the result names it.
func (c *Client) Backup(ctx context.Context, b Backup) (Stored, error) {
	var stored Stored
	counter := progressCounter{report: b.Progress}
	isDraft := b.DraftDir != ""
	call := call{args: b.args(), stdin: b.File, strict: !isDraft, progress: &counter}
	if b.InUse {
		call.tolerate = func(_, message string) bool { return hasVanished(message) }
	}
	call.stdout = &lineWriter{handle: func(line []byte) {
		var event struct {
			Stored
			Done  int64 `json:"bytes_done"`
			Files int64 `json:"files_done"`
		}
		if json.Unmarshal(line, &event) != nil {
			return
		}
		counter.setTotals(event.Done, event.Files)
		if event.Snapshot != "" {
			stored = event.Stored
		}
	}}
	if b.Mount != nil {
		call.view = &view{mount: b.Mount, at: b.DraftDir + b.Path, cwd: path.Join("/", b.DraftDir)}
	}

	err := c.run(ctx, call)
	if failure, ok := errors.AsType[*Error](err); ok && failure.exitCode == exitIncomplete && (isDraft || b.InUse) {
		err = nil
	}
	if err == nil && stored.Snapshot == "" {
		err = errors.New("restic has not reported the ID of its snapshot")
	}
	if err == nil {
		c.known.add(b.snapshot(stored))
	}
	return stored, err
}

// snapshot returns the entry that restic lists for a stored backup.
func (b Backup) snapshot(stored Stored) Snapshot {
	s := Snapshot{ID: stored.Snapshot, Time: stored.Time, Hostname: b.Host, Paths: []string{b.DraftDir + b.Path}, Tags: b.Tags, Excludes: b.excludes()}
	s.Summary.Bytes = stored.Bytes
	return s
}

var vanishedText = regexp.MustCompile(`(no such file or directory|not a directory|too many levels of symbolic links|changed type, refusing to archive)$`)

// hasVanished reports whether an error is about a file that was removed or replaced after restic had listed it.
func hasVanished(message string) bool {
	return vanishedText.MatchString(message) && !strings.Contains(message, "the repository could be damaged")
}

// tagsPattern begins an exclude pattern that matches no file, and continues with the snapshot's tags. restic
// lists the patterns along with the snapshot, and has no command that changes them, as "tag" does the tags.
const tagsPattern = "/holdfast/tags/"

func (b Backup) args() []string {
	args := []string{"backup", "--json", "--retry-lock", lockTimeout, "--host", b.Host, "--tag", strings.Join(b.Tags, ",")}
	for _, pattern := range b.excludes() {
		args = append(args, "--exclude", pattern)
	}
	if b.Mount == nil {
		return append(args, "--force", "--stdin", "--stdin-filename", b.Path)
	}

	args = append(args, "--no-scan")
	if b.Parent == "" {
		args = append(args, "--force")
	} else {
		args = append(args, "--parent", b.Parent)
	}
	// restic uses the path as it is given for the snapshot's tree, and the absolute path for its list of
	// paths.
	return append(args, "--", strings.TrimPrefix(b.Path, "/"))
}

func (b Backup) excludes() []string {
	patterns := []string{tagsPattern + strings.Join(b.Tags, ",")}
	if b.Only != "" {
		top := escapePattern(b.DraftDir + b.Path)
		patterns = append(patterns, top+"/*", "!"+top+"/"+escapePattern(b.Only))
	}
	for _, omitted := range b.Omit {
		pattern := escapePattern(path.Join(b.DraftDir+b.Path, omitted))
		if isDirAt(b.Mount, omitted) {
			pattern += "/*"
		}
		patterns = append(patterns, pattern)
	}
	for _, skipped := range b.Skip {
		patterns = append(patterns, escapePattern(path.Join(b.DraftDir+b.Path, skipped)))
	}
	return patterns
}

func isDirAt(dir *os.File, name string) bool {
	var stat unix.Stat_t
	err := unix.Fstatat(int(dir.Fd()), name, &stat, unix.AT_SYMLINK_NOFOLLOW)
	return err == nil && stat.Mode&unix.S_IFMT == unix.S_IFDIR
}

// escapePattern returns the pattern that matches only text.
func escapePattern(text string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(text)
}

// A progressCounter turns restic's totals into increments.
type progressCounter struct {
	report func(bytes int64) // may be nil
	done   int64
	files  atomic.Int64
}

func (p *progressCounter) setTotals(total, files int64) {
	p.files.Store(files)
	if p.report != nil && total > p.done {
		p.report(total - p.done)
		p.done = total
	}
}
