package claimdata

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// An access to a remote filesystem blocks for as long as its server is away. So a command probes the server
// before it touches a volume, a pool or a directory of backups. Abandoning the access itself is not enough: a
// lookup that waits for the hung lookup of another process cannot be killed, so the command could never exit.
// For a server that goes away after the probe, see whileResponding.

// serverTimeout is how long a file server may take to respond. Its disks may have to spin up first.
const serverTimeout = time.Minute

// A Prober finds the paths whose file server does not respond, without touching them. It is safe for concurrent use.
type Prober struct {
	serverTimeout time.Duration
	probes        fscall.Tracker
	mounts        func() ([]*mountinfo.Info, error)
}

// NewProber returns a Prober that waits that long for each server.
func NewProber(timeout time.Duration) *Prober {
	return &Prober{serverTimeout: timeout, mounts: diskprobe.Mounts}
}

// CheckResponds returns an error if an absolute path is on a remote filesystem whose server does not respond,
// or on an automount point whose disk does not appear.
func (p *Prober) CheckResponds(ctx context.Context, path string) error {
	return p.CheckAll(ctx, []string{path})[path]
}

// CheckAll returns the errors of CheckResponds, by path.
func (p *Prober) CheckAll(ctx context.Context, paths []string) map[string]error {
	mounts, _ := p.mounts() // Without a mount table, every path counts as local.
	if !slices.ContainsFunc(mounts, mayHang) {
		return nil
	}
	errs := map[string]error{}
	for _, path := range paths {
		var err error
		if m := topMount(mounts, resolveAmong(mounts, path)); isAutomount(m) {
			err = p.awaitAutomount(ctx, path, p.serverTimeout)
		} else {
			err = p.probe(ctx, m)
		}
		if err != nil {
			errs[path] = err
		}
	}
	return errs
}

// checkVolumeResponds is CheckResponds for the filesystems above and inside a volume.
func (g *Gate) checkVolumeResponds(ctx context.Context, v *Volume) error {
	if v.Kind == Directory && !g.isInClassPool(v) {
		// Any pool may have the volume; see poolOf.
		if _, err := g.respondingPools(ctx); err != nil {
			return err
		}
	}
	if err := g.awaitAutomount(ctx, g.confine(v.Path), g.serverTimeout); err != nil {
		return err
	}
	return g.probeAll(ctx, g.sharesOf(v))
}

// sharesOf returns the remote filesystems above and inside a volume. It touches none of them. It omits
// automount points: a read triggers none inside the volume, and keeps the disk above it mounted.
func (g *Gate) sharesOf(v *Volume) (shares []*mountinfo.Info) {
	dir := resolveIfLocal(g.confine(v.Path))
	mounts, _ := diskprobe.Mounts() // Without a mount table, every path counts as local.
	above := topMount(mounts, dir)
	for _, m := range mounts {
		if mayHang(m) && !isAutomount(m) && (m == above || within(m.Mountpoint, dir)) {
			shares = append(shares, m)
		}
	}
	return shares
}

// probeAll probes filesystems, up to the first error.
func (p *Prober) probeAll(ctx context.Context, mounts []*mountinfo.Info) error {
	for _, m := range mounts {
		if err := p.probe(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

// isInClassPool reports whether the path of a Directory is in the pool of a class.
func (g *Gate) isInClassPool(v *Volume) bool {
	pool, _ := dirpool.At(v.Path)
	return g.IsPool(string(pool))
}

// respondingPools returns the pools that can be touched, and an error for each other pool.
func (g *Gate) respondingPools(ctx context.Context) (pools []dirpool.Pool, _ error) {
	var errs []error
	for _, pool := range g.pools() {
		if err := g.CheckResponds(ctx, string(pool)); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", pool, err))
			continue
		}
		pools = append(pools, pool)
	}
	return pools, errors.Join(errs...)
}

// probe calls statfs(2), which no client caches, on a remote filesystem. m may be nil.
func (p *Prober) probe(ctx context.Context, m *mountinfo.Info) error {
	if !mayHang(m) {
		return nil
	}
	_, err := fscall.Do(ctx, &p.probes, m.Mountpoint, p.serverTimeout, func() (unix.Statfs_t, error) {
		var stat unix.Statfs_t
		_ = unix.Statfs(m.Mountpoint, &stat) // An error is a response, and recurs at the next access.
		return stat, nil
	})
	if errors.Is(err, fscall.ErrTimeout) {
		return fmt.Errorf("the filesystem %s at %s has not responded for %v: check its server", m.Source, m.Mountpoint, p.serverTimeout)
	}
	return err
}
