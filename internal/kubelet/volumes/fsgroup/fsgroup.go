// Package fsgroup applies a pod's fsGroup to a volume by upstream's rules.
//
// The group becomes the owner of every file, directory and symlink and may read and write them, and
// directories become setgid. Files that are already correct are not touched, so their timestamps
// remain and nothing is written to disk.
//
// Only the tree at the given path changes, whatever a pod does to it concurrently. Symlinks are
// chowned but not followed, even if one replaces a file during the walk, and mounts in the tree
// are skipped. Hard links cannot cross mounts, so a pod cannot use one to reach a file outside its volume.
//
// Calls may be concurrent, even for overlapping trees. Set walks with up to eight goroutines,
// reports progress from one more, and waits for all of them.
package fsgroup

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

const (
	maxDepth    = 1000 // maximum directory depth; each level needs an open descriptor
	maxWorkers  = 8    // maximum goroutines per call, also limited by GOMAXPROCS
	maxExamples = 3    // length limit of Result.Examples

	firstReport    = 30 * time.Second // as upstream
	reportInterval = time.Minute      // as upstream
)

// A Result summarizes one call of Set.
type Result struct {
	Files    int64   // files visited, including directories and symlinks
	Refused  int64   // visited files that the kernel refused to change
	Examples []error // errors of the first few refused files
}

// Set applies the group gid to the tree at path, which must not be a symlink. As upstream, a file
// that cannot be changed, as when it is immutable, its filesystem has no ownership or the group's
// quota is full, is not an error; it is counted in the Result. A failure to read the tree stops the walk, as does ctx.
//
// The root is changed last, so Has does not mistake an interrupted call for a completed one.
//
// If slow is not nil, it is called after 30 seconds and then every minute with the number of files
// visited. It must not block.
func Set(ctx context.Context, path string, gid int64, slow func(files int64)) (Result, error) {
	s := &setter{gid: uint32(gid), slots: make(chan struct{}, min(runtime.GOMAXPROCS(0), maxWorkers))} // the API allows 31 bits
	s.advanced = func() { podvolumes.ReportProgress(ctx) }
	stopWatching := context.AfterFunc(ctx, func() { s.fail(context.Cause(ctx)) })
	defer stopWatching()
	stopReporting := s.reportProgress(slow)
	defer stopReporting()

	s.slots <- struct{}{} // the calling goroutine occupies the first slot
	s.changeTree(path)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.result.Files = s.files.Load()
	if s.mu.err != nil {
		return s.mu.result, fmt.Errorf("change the group of %s to %d: %w", path, gid, s.mu.err)
	}
	return s.mu.result, nil
}

// Has reports whether path is a directory on which Set has completed for gid.
func Has(path string, gid int64) bool {
	var stat unix.Statx_t
	return unix.Statx(unix.AT_FDCWD, path, 0, statMask, &stat) == nil && isDir(&stat) &&
		int64(stat.Gid) == gid && missingBits(&stat) == 0
}

// Owns reports whether the file at path belongs to the group gid.
func Owns(path string, gid int64) bool {
	var stat unix.Stat_t
	return unix.Stat(path, &stat) == nil && int64(stat.Gid) == gid
}

// setter is the state of one call of Set.
type setter struct {
	gid   uint32
	slots chan struct{} // semaphore with one token per working goroutine
	files atomic.Int64
	// advanced is called after each batch of entries.
	advanced func()
	// stopped is set once an error or a cancellation has stopped the walk.
	stopped atomic.Bool
	links   sync.Mutex // locked while changing a file that has several hard links

	mu struct {
		sync.Mutex
		result Result
		err    error // the first error
	}
}

// fail stops the walk with err.
func (s *setter) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.err == nil {
		s.mu.err = err
	}
	s.stopped.Store(true)
}

// refuse counts a file that the kernel refused to change. The walk continues.
func (s *setter) refuse(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.result.Refused++
	if len(s.mu.result.Examples) < maxExamples {
		s.mu.result.Examples = append(s.mu.result.Examples, err)
	}
}

// reportProgress calls slow periodically until the returned function is called.
func (s *setter) reportProgress(slow func(files int64)) (stopReporting func()) {
	if slow == nil {
		return func() {}
	}
	done := make(chan struct{})
	var work sync.WaitGroup
	work.Go(func() {
		timer := time.NewTimer(firstReport)
		defer timer.Stop()
		for {
			select {
			case <-done:
				return
			case <-timer.C:
				slow(s.files.Load())
				timer.Reset(reportInterval)
			}
		}
	})
	return func() {
		close(done)
		work.Wait()
	}
}
