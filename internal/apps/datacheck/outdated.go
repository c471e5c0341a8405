package datacheck

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// compare runs a comparison of two volumes. It reports false if the node cannot see both, or has no result in time.
func (s *volumeView) compare(ctx context.Context, from, to poddata.Location, comparison func(ctx context.Context, source, target string) (bool, error)) bool {
	source, hasSource := s.dirs.Resolve(from).HostPath()
	target, hasTarget := s.dirs.Resolve(to).HostPath()
	if !hasSource || !hasTarget {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, dirTimeout)
	defer cancel()
	// The comparison has its own key, because a large directory is no dead mount.
	result, err := fscall.Do(ctx, &s.checker.dirReads, source+"\x00"+target, dirTimeout, func() (bool, error) {
		source, err := filepath.EvalSymlinks(source)
		if err != nil {
			return false, err
		}
		target, err := filepath.EvalSymlinks(target)
		if err != nil {
			return false, err
		}
		// An error would shorten the next comparison's timeout, as if the mount were dead.
		result, err := comparison(ctx, source, target)
		return err == nil && result, nil
	})
	return err == nil && result
}

// sharesFile reports whether target has a file of the same name as one of source.
func sharesFile(ctx context.Context, source, target string) (bool, error) {
	return anyFile(ctx, source, target, func(_, copied *unix.Stat_t) bool { return copied != nil })
}

// hasEveryFile reports whether source has files, and target a copy of each with the same size and all writes.
func hasEveryFile(ctx context.Context, source, target string) (bool, error) {
	hasFile := false
	differs, err := anyFile(ctx, source, target, func(original, copied *unix.Stat_t) bool {
		hasFile = true
		return copied == nil || copied.Size != original.Size || !mayBeCopiedSince(copied, writtenAt(original))
	})
	return hasFile && !differs, err
}

// lacksWrite reports whether a file of source was written after it was copied to target. A file that target does not
// have counts only if it was written after the last change of target, because the owner may have left it out.
func lacksWrite(ctx context.Context, source, target string) (bool, error) {
	var lastOmitted time.Time
	hasOlderCopy, err := anyFile(ctx, source, target, func(original, copied *unix.Stat_t) bool {
		written := writtenAt(original)
		if copied != nil {
			return !mayBeCopiedSince(copied, written)
		}
		if written.After(lastOmitted) {
			lastOmitted = written
		}
		return false
	})
	if err != nil || hasOlderCopy || lastOmitted.IsZero() {
		return hasOlderCopy, err
	}

	hasChanged, err := anyEntry(ctx, target, nil, func(_ string, entry *unix.Stat_t) bool { return mayBeCopiedSince(entry, lastOmitted) })
	return !hasChanged, err
}

// hasEveryWrite is the opposite of [lacksWrite], for a caller that needs proof.
func hasEveryWrite(ctx context.Context, source, target string) (bool, error) {
	lacks, err := lacksWrite(ctx, source, target)
	return !lacks, err
}

// anyFile reports whether a regular file of source matches. copied is its namesake in target, or nil.
func anyFile(ctx context.Context, source, target string, matches func(original, copied *unix.Stat_t) bool) (bool, error) {
	return anyEntry(ctx, source, []string{target, target + partialSuffix}, func(name string, original *unix.Stat_t) bool {
		copied := &unix.Stat_t{}
		if unix.Lstat(filepath.Join(target, strings.TrimPrefix(name, source)), copied) != nil {
			copied = nil
		}
		return original.Mode&unix.S_IFMT == unix.S_IFREG && matches(original, copied)
	})
}

// anyEntry reports whether a tree has a readable entry that matches, outside the directories to skip.
// It reads directories in batches, because a pod chooses their size.
func anyEntry(ctx context.Context, root string, skip []string, matches func(name string, stat *unix.Stat_t) bool) (bool, error) {
	var stat unix.Stat_t
	exists := unix.Lstat(root, &stat) == nil
	isDir := stat.Mode&unix.S_IFMT == unix.S_IFDIR
	switch {
	case !exists || isDir && slices.Contains(skip, root):
		return false, ctx.Err()
	case matches(root, &stat):
		return true, nil
	case !isDir:
		return false, ctx.Err()
	}

	dir, err := os.OpenFile(root, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return false, ctx.Err()
	}
	defer dir.Close()
	const namesPerRead = 64
	for {
		names, _ := dir.Readdirnames(namesPerRead) // Unreadable entries do not match.
		if len(names) == 0 {
			return false, ctx.Err()
		}
		for _, name := range names {
			if found, err := anyEntry(ctx, filepath.Join(root, name), skip, matches); found || err != nil {
				return found, err
			}
		}
	}
}

// writtenAt returns when a file was last written, at a precision that copies keep. A program can set any
// modification time, but cannot write without advancing the change time.
func writtenAt(file *unix.Stat_t) time.Time {
	return time.Unix(0, min(file.Mtim.Nano(), file.Ctim.Nano())).Truncate(time.Millisecond)
}

// mayBeCopiedSince reports whether a file has changed since a time. Its modification time counts too, because a
// copy keeps that even if the clock of its filesystem is behind.
func mayBeCopiedSince(file *unix.Stat_t, since time.Time) bool {
	return slices.ContainsFunc([]unix.Timespec{file.Ctim, file.Mtim}, func(t unix.Timespec) bool {
		at := time.Unix(t.Unix())
		if t.Nsec == 0 { // tar and some filesystems round down, FAT to two seconds
			at = at.Add(2 * time.Second)
		}
		return !at.Before(since)
	})
}
