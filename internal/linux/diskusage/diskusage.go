// Package diskusage measures the disk usage of a directory tree.
//
// Like du -x, it counts allocated blocks rather than apparent sizes, includes directories, counts
// hard-linked files once and does not cross mount points. It follows no symlinks and opens
// everything relative to the parent's descriptor, so a concurrent rename cannot redirect it. Files
// that vanish during the walk are skipped. Time and memory are linear in the size of the tree, whatever its depth.
//
// Measure starts up to Options.Workers goroutines and waits for them. It allocates little: some
// tens of kilobytes for a hundred thousand files.
package diskusage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
)

// Usage is the disk usage of a tree.
type Usage struct {
	Bytes  uint64 // allocated blocks; a multiple of 512
	Inodes uint64 // files and directories, including the root
}

// Options configures Measure. The zero value suits a caller that is waiting for the result.
type Options struct {
	// Workers is the maximum number of directories read concurrently. The default is 8 regardless
	// of the CPU count, because with a cold cache the workers mostly wait for the disk.
	Workers int
	// Background runs the walk at low I/O and CPU priority.
	Background bool
}

const defaultWorkers = 8

// maxOpen limits the directories that a walk has open. Deeper directories are reopened; see [cursor].
const maxOpen = 128

// Measure returns the usage of the tree at path. If path is a file or a symlink, only that is
// counted. The error is fs.ErrNotExist if path does not exist. With any other error, including that
// of ctx, the returned Usage is a lower bound.
//
// Measure blocks for as long as a system call on a hung device or server does.
func Measure(ctx context.Context, path string, o Options) (Usage, error) {
	if err := ctx.Err(); err != nil {
		return Usage{}, err
	}
	root, used, err := openRoot(path)
	if err != nil {
		return Usage{}, &fs.PathError{Op: "measure", Path: path, Err: err}
	}
	if root == nil {
		return used, nil
	}

	w := &walk{
		device:     root.device,
		maxWorkers: cmp.Or(max(o.Workers, 0), defaultWorkers),
		background: o.Background,
		open:       map[*directory]struct{}{root: {}},
		pending:    1,
		stack:      []*directory{root},
	}
	w.changed.L = &w.mu
	stop := context.AfterFunc(ctx, func() { w.fail(context.Cause(ctx)) })
	w.mu.Lock()
	w.startLocked()
	w.mu.Unlock()
	w.workers.Wait()
	stop()
	w.release()
	used.Bytes += w.used.Bytes
	used.Inodes += w.used.Inodes
	if w.err != nil {
		return used, fmt.Errorf("measure %s: %w", path, w.err)
	}
	return used, nil
}

// A directory has been discovered, and it or one of its subdirectories is still to be counted.
type directory struct {
	parent *directory // nil for the root
	name   string     // relative to parent; NUL-terminated
	device device     // set for the root only
	depth  int        // 0 for the root
	inode  uint64     // set once the directory has been opened

	// walk.mu guards the fields below.
	fd      int // negative if not open
	waiting int // subdirectories not yet opened
}

// isDeep reports whether the worker that has counted d also counts its subdirectories. If workers took turns in
// several deep trees, each turn would move a [cursor] all the way from one tree to the other.
func (d *directory) isDeep() bool { return d.depth >= maxOpen }

// A walk is the state of one Measure call.
type walk struct {
	device     device
	maxWorkers int
	background bool
	workers    sync.WaitGroup

	mu      sync.Mutex              // guards the fields below
	changed sync.Cond               // signaled when the stack grows, pending reaches 0 or err is set
	stack   []*directory            // discovered but not opened; LIFO keeps few directories open
	pending int                     // number of directories that are discovered and not yet counted
	open    map[*directory]struct{} // directories that have a descriptor
	linked  map[uint64]struct{}     // hard-linked inodes that have been counted
	started int                     // number of workers
	used    Usage
	err     error
}

// startLocked starts a worker.
func (w *walk) startLocked() {
	w.started++
	w.workers.Go(w.work)
}

// fail aborts the walk. Only the first error is retained.
func (w *walk) fail(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = err
	}
	w.changed.Broadcast()
}

// next returns the next directory to count, or nil when the walk is over.
func (w *walk) next() *directory {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.stack) == 0 && w.pending > 0 && w.err == nil {
		w.changed.Wait()
	}
	if w.err != nil || w.pending == 0 {
		return nil
	}
	d := w.stack[len(w.stack)-1]
	w.stack = w.stack[:len(w.stack)-1]
	return d
}

// add records the usage of a directory and queues its subdirectories unless it is deep.
func (w *walk) add(d *directory, used Usage, below []*directory) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.used.Bytes += used.Bytes
	w.used.Inodes += used.Inodes
	if !d.isDeep() {
		w.stack = append(w.stack, below...)
	}
	// Add one worker at a time, so that a small tree needs only one thread.
	if w.started < w.maxWorkers && len(w.stack) > w.started {
		w.startLocked()
	}

	w.pending += len(below) - 1
	d.waiting = len(below)
	canClose := d.fd >= 0 && d.parent != nil // The root stays open for the whole walk.
	if canClose && (d.waiting == 0 || len(w.open) > maxOpen) {
		w.closeLocked(d)
	}
	if len(below) > 0 || w.pending == 0 {
		w.changed.Broadcast()
	}
}

// seen reports whether a hard-linked inode was already counted, and marks it as counted.
func (w *walk) seen(inode uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, ok := w.linked[inode]; ok {
		return true
	}
	if w.linked == nil {
		w.linked = map[uint64]struct{}{}
	}
	w.linked[inode] = struct{}{}
	return false
}

// errGone is returned when a directory was removed or replaced, or is on another filesystem. The
// walk skips it.
var errGone = errors.New("not part of the tree")
