package claimdata

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// serverTimeout is how long a file server may take to respond. Its disks may have to spin up first.
const serverTimeout = time.Minute

// checkResponds returns an error if the server of a remote filesystem above or inside a volume does not respond.
// Any other access to such a filesystem would block for as long as the server is away.
func (s *Session) checkResponds(ctx context.Context, v *Volume) error {
	dir := resolveIfLocal(s.confine(v.Path))
	mounts, _ := diskprobe.Mounts() // Without a mount table, every path counts as local.
	above := mountAbove(mounts, dir)
	for _, m := range mounts {
		if !isRemote(m) || (m != above && !within(m.Mountpoint, dir)) {
			continue
		}
		if !s.silent[m.Mountpoint] && responds(ctx, m.Mountpoint, s.serverTimeout) {
			continue
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		s.silent[m.Mountpoint] = true
		return fmt.Errorf("the filesystem %s at %s has not responded for %v: check its server", m.Source, m.Mountpoint, s.serverTimeout)
	}
	return nil
}

// responds reports whether statfs(2), which no client caches, returns in time. The call cannot be cancelled, so
// its goroutine may last until the command exits.
func responds(ctx context.Context, point string, timeout time.Duration) bool {
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		_ = unix.Statfs(point, new(unix.Statfs_t)) // An error is a response, and recurs at the next access.
	}()
	select {
	case <-returned:
		return true
	case <-time.After(timeout):
		return false
	case <-ctx.Done():
		return false
	}
}
