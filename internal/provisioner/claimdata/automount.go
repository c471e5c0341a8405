package claimdata

import (
	"context"
	"errors"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// An automount point, such as that of x-systemd.automount, mounts its disk at the first access. While the disk is
// absent, each access blocks, by default for 90 seconds, and then fails. So a point with nothing mounted on it is
// treated like a share that may hang; see mayHang.

// automountTimeout is how long one attempt to set up a pod's volume waits for an automount. The mount
// goes on in the background.
const automountTimeout = 10 * time.Second

// isAutomount reports whether m, which may be nil, is an automount point.
func isAutomount(m *mountinfo.Info) bool { return m != nil && m.FSType == "autofs" }

// automountAbove returns the automount point above path if nothing is mounted on it, and otherwise "".
func (p *Prober) automountAbove(path string) string {
	mounts, _ := p.mounts() // Without a mount table, every path counts as local.
	if m := topMount(mounts, resolveAmong(mounts, path)); isAutomount(m) {
		return m.Mountpoint
	}
	return ""
}

// awaitAutomount triggers the automount above path, if there is one. It returns an error if nothing gets mounted.
func (p *Prober) awaitAutomount(ctx context.Context, path string, timeout time.Duration) error {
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
		return &MissingDiskError{Mount: Mount{Path: path, Point: point}, Automount: true}
	}
	return nil
}

// CheckAutomount returns an error if a pod's own hostPath volume is on an automount point whose disk does not
// appear. It must precede the other checks of the volume, each of which would block.
func (g *Gate) CheckAutomount(ctx context.Context, path string) error {
	return g.checkAutomount(ctx, HostDirectory(path))
}

// checkAutomount makes a pod wait on every node, because its containers could not start without the disk.
func (g *Gate) checkAutomount(ctx context.Context, v *Volume) error {
	err := g.awaitAutomount(ctx, g.confine(v.Path), min(automountTimeout, g.serverTimeout))
	if missing, ok := errors.AsType[*MissingDiskError](err); ok {
		g.setMissing(v.Claim, &missingDisk{MissingDiskError: missing, since: time.Now(), waits: true})
	}
	return err
}
