package presence

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// An access to a remote filesystem blocks for as long as its server is away. So a command probes the server
// before it touches a volume, a pool or a directory of backups. Abandoning the access itself is not enough: a
// lookup that waits for the hung lookup of another process cannot be killed, so the command could never exit.
//
// An automount point, such as that of x-systemd.automount, mounts its disk at the first access. While the disk is
// absent, each access blocks, by default for 90 seconds, and then fails. So a point with nothing mounted on it is
// treated like a share that may hang.

// probesPerTimeout is how often AwaitHang probes a server within the timeout.
const probesPerTimeout = 12

// A Prober finds the paths whose file server does not respond, without touching them. Its fields must not change
// while it is in use.
type Prober struct {
	// Timeout is how long a server may take to respond.
	Timeout time.Duration
	// Mounts returns the present mount table. After an error, every path counts as local.
	Mounts func() (mounttable.Table, error)

	probes fscall.Tracker
}

// NewProber returns a Prober that waits that long for each server.
func NewProber(timeout time.Duration) *Prober {
	return &Prober{Timeout: timeout, Mounts: diskprobe.New().Mounts}
}

// CheckResponds returns an error if an absolute path is on a remote filesystem whose server does not respond,
// or on an automount point whose disk does not appear.
func (p *Prober) CheckResponds(ctx context.Context, path string) error {
	mounts, _ := p.Mounts()
	if len(mounts.Remote) == 0 {
		return nil
	}
	m := mounts.At(mounts.Resolve(path))
	if mounttable.IsAutomount(m) {
		return p.AwaitAutomount(ctx, path, p.Timeout)
	}
	return p.Probe(ctx, m)
}

// CheckAll returns the errors of CheckResponds, by path.
func (p *Prober) CheckAll(ctx context.Context, paths []string) map[string]error {
	errs := map[string]error{}
	for _, path := range paths {
		if err := p.CheckResponds(ctx, path); err != nil {
			errs[path] = err
		}
	}
	return errs
}

// Shares returns the remote filesystems above and inside a directory. It touches none of them. It omits
// automount points: a read triggers none inside the directory, and keeps the disk above it mounted.
func (p *Prober) Shares(dir string) (shares []*mountinfo.Info) {
	mounts, _ := p.Mounts()
	dir = mounts.Resolve(dir)
	for _, m := range mounts.Remote {
		if !mounttable.IsAutomount(m) && (m == mounts.At(dir) || fspath.Within(m.Mountpoint, dir)) {
			shares = append(shares, m)
		}
	}
	return shares
}

// Probe calls statfs(2), which no client caches, on those of some mounts that may hang. It stops at the first error.
func (p *Prober) Probe(ctx context.Context, mounts ...*mountinfo.Info) error {
	for _, m := range mounts {
		if !mounttable.MayHang(m) {
			continue
		}
		_, err := fscall.Do(ctx, &p.probes, m.Mountpoint, p.Timeout, func() (stat unix.Statfs_t, _ error) {
			_ = unix.Statfs(m.Mountpoint, &stat) // An error is a response, and recurs at the next access.
			return stat, nil
		})
		if errors.Is(err, fscall.ErrTimeout) {
			return fmt.Errorf("the filesystem %s at %s has not responded for %v: check its server", m.Source, m.Mountpoint, p.Timeout)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// AwaitHang probes shares while they are read. It returns the error of a probe once the reader's activity has also
// been the same for the timeout, or else the cause of ctx.
func (p *Prober) AwaitHang(ctx context.Context, shares []*mountinfo.Info, activity func() uint64) error {
	last, idleSince := activity(), time.Now()
	for retry.Sleep(ctx, p.Timeout/probesPerTimeout) {
		if now := activity(); now != last {
			last, idleSince = now, time.Now()
		}
		err := p.Probe(ctx, shares...)
		isStalled := activity() == last && time.Since(idleSince) >= p.Timeout
		if err != nil && isStalled {
			return err
		}
	}
	return context.Cause(ctx)
}

// AwaitAutomount triggers the automount above path, if there is one. It returns a *MissingDiskError if nothing gets
// mounted in time; the mount goes on in the background. Containers always wait for such a disk, because they could
// not start without it.
func (p *Prober) AwaitAutomount(ctx context.Context, path string, timeout time.Duration) error {
	if p.automountAbove(path) == "" {
		return nil
	}
	_, err := fscall.Do(ctx, &p.probes, path, timeout, func() (stat unix.Statfs_t, err error) {
		err = unix.Statfs(path, &stat)
		return stat, err
	})
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	// The top of an indirect map, such as /net, is usable although nothing is ever mounted on it.
	if point := p.automountAbove(path); err != nil && point != "" {
		return &MissingDiskError{Record: Record{Path: path, Point: point}, State: Unreachable, Waits: true}
	}
	return nil
}

// automountAbove returns the automount point above path if nothing is mounted on it, and otherwise "".
func (p *Prober) automountAbove(path string) string {
	mounts, _ := p.Mounts()
	if m := mounts.At(mounts.Resolve(path)); mounttable.IsAutomount(m) {
		return m.Mountpoint
	}
	return ""
}
