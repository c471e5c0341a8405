package walks

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/linux/diskusage"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// A filesystem counts as unchanged while its usage stays within these amounts, as it does with only logs.
const (
	unchangedBytes  = 16 << 20
	unchangedInodes = 1000
)

// A result is the outcome of a walk, and the state in which the walk began.
type result struct {
	usage        diskusage.Usage
	began, ended time.Time
	filesystem   diskusage.Usage
	changed      unix.Timespec // the root's ctime, which also tells a directory from an earlier one with its inode
}

// validFor reports whether r can stand for a walk that would begin in the state of now. expired is the
// argument of [Scheduler.Expire].
func (r result) validFor(now result, expired time.Time) bool {
	if r.asOf(now).Before(expired) {
		return false
	}
	distance := func(a, b uint64) uint64 { return max(a, b) - min(a, b) }
	busy := distance(r.filesystem.Bytes, now.filesystem.Bytes) > unchangedBytes ||
		distance(r.filesystem.Inodes, now.filesystem.Inodes) > unchangedInodes
	return r.changed == now.changed && time.Since(r.ended) < Rest(r.usage.Inodes, busy)
}

// asOf returns the time up to which r includes every write. No directory has grown on a filesystem whose usage
// is the same.
func (r result) asOf(now result) time.Time {
	if r.filesystem == now.filesystem {
		return now.began
	}
	return r.began
}

// Expire ends the rest of the directories whose results may miss a write before t.
func (s *Scheduler) Expire(t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expired = t
}

// Volume returns the usage of the volume at path, which walk measures, and the time that the usage describes.
//
// Eviction counts an emptyDir, so an emptyDir is always walked. Any other directory is walked once for all
// paths that lead to it, and then rests. On a remote filesystem it is not walked, and the result is nil.
func (s *Scheduler) Volume(ctx context.Context, path string, walk func() (diskusage.Usage, error)) (*diskusage.Usage, time.Time, error) {
	var root unix.Stat_t
	if err := unix.Stat(path, &root); err != nil {
		return nil, time.Time{}, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	now := result{began: time.Now(), changed: root.Ctim}
	measure := func() (err error) {
		now.began = time.Now()
		now.usage, err = walk()
		now.ended = time.Now()
		return err
	}
	if filepath.Base(filepath.Dir(path)) == string(podvolumes.EmptyDir) {
		err := s.Do(ctx, Queue{Device: root.Dev, Urgent: true}, measure)
		return &now.usage, now.began, err
	}

	var disk unix.Statfs_t
	if err := unix.Statfs(path, &disk); err != nil {
		return nil, time.Time{}, &fs.PathError{Op: "statfs", Path: path, Err: err}
	}
	if remote(uint32(disk.Type), root.Dev) {
		return nil, time.Time{}, nil
	}
	now.filesystem = diskusage.Usage{Bytes: (disk.Blocks - disk.Bfree) * uint64(disk.Frsize), Inodes: disk.Files - disk.Ffree}

	key := fmt.Sprint(root.Dev, ":", root.Ino)
	shared, err, _ := s.shared.Do(key, func() (any, error) {
		if last, expired := s.load(key); last.validFor(now, expired) {
			return last, nil
		}
		err := s.Do(ctx, Queue{Device: root.Dev}, measure)
		if err == nil {
			s.store(key, now)
		}
		return now, err
	})
	r := shared.(result)
	return &r.usage, r.asOf(now), err
}

// Ephemeral calls walk for a directory that counts toward a pod's storage limit, and so never rests.
func (s *Scheduler) Ephemeral(ctx context.Context, path string, walk func() error) error {
	var root unix.Stat_t
	if err := unix.Stat(path, &root); err != nil {
		return &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	return s.Do(ctx, Queue{Device: root.Dev, Urgent: true}, walk)
}

func (s *Scheduler) load(key string) (last result, expired time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.results[key], s.expired
}

func (s *Scheduler) store(key string, r result) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.results == nil {
		s.results = map[string]result{}
	}
	maps.DeleteFunc(s.results, func(_ string, old result) bool { return time.Since(old.ended) > Rest(old.usage.Inodes, false) })
	s.results[key] = r
}

// remote reports whether a walk of a filesystem would send a request to a server for each file.
func remote(magic uint32, device uint64) bool {
	switch magic {
	case unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.CEPH_SUPER_MAGIC, unix.V9FS_MAGIC, unix.AFS_FS_MAGIC:
		return true
	case unix.FUSE_SUPER_MAGIC:
		// Some FUSE filesystems are local, such as mergerfs.
		types := []string{"fuse.sshfs", "fuse.rclone", "fuse.s3fs", "fuse.gcsfuse", "fuse.glusterfs", "fuse.ceph-fuse", "fuse.juicefs"}
		mounts, err := mounttable.Read(mountinfo.FSTypeFilter(types...))
		return err == nil && slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool { return unix.Mkdev(uint32(m.Major), uint32(m.Minor)) == device })
	default:
		return false
	}
}
