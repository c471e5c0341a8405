package claimdata

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/ondemand"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// errLost is matched by the error for a volume whose directory is gone, although its pool or disk is
// available. Such a volume cannot be read, but it can be filled again.
var errLost = errors.New("the data is missing")

// A place is where the data of a volume is.
type place struct {
	// path is its directory or device, without symlinks.
	path string
	// file is set for a File, and is its name in that directory.
	file string

	// These fields are set for a Directory.
	pool   dirpool.Pool
	record dirpool.Record
}

// data returns the directory, file or device that pods mount.
func (p place) data() string { return filepath.Join(p.path, p.file) }

// only returns the [treetar.Tree.Only] of the volume's tree.
func (p place) only() []string {
	if p.file == "" {
		return nil
	}
	return []string{p.file}
}

// locate returns the place of a volume, after checking that the data there is the claim's own. It
// changes no data. With errLost or [dirpool.ErrDamaged], the path is where the data belongs.
func (s *Session) locate(ctx context.Context, v *Volume) (place, error) {
	if v.pv != nil && v.pv.Annotations[wellknown.VolumeCondition] == wellknown.VolumeStale {
		return place{}, fmt.Errorf(`PersistentVolume %s is held, because its data may be another claim's: see "holdfast status"`, v.pv.Name)
	}
	if err := s.checkVolumeResponds(ctx, v); err != nil {
		return place{}, err
	}
	switch v.Kind {
	case Directory:
		return s.locateDirectory(v)
	case Path:
		return s.locatePath(v)
	case File:
		return s.locateFile(v)
	case Disk, Block:
		return s.locateDisk(ctx, v)
	default:
		return place{}, fmt.Errorf("volumes of the kind %q are unknown to this version of Holdfast", v.Kind)
	}
}

// checkVolumeResponds probes the filesystems above and inside a volume. For a server that goes away after the probe,
// see whileResponding.
func (g *Gate) checkVolumeResponds(ctx context.Context, v *Volume) error {
	if pool, _ := dirpool.At(v.Path); v.Kind == Directory && !g.IsPool(string(pool)) {
		// Any pool may have the volume; see poolOf.
		if _, err := g.respondingPools(ctx); err != nil {
			return err
		}
	}
	path := g.confine(v.Path)
	if err := g.Disks.AwaitAutomount(ctx, path, g.Disks.Timeout); err != nil {
		return err
	}
	return g.Disks.Probe(ctx, g.Disks.Shares(path)...)
}

// respondingPools returns the pools that can be touched, and an error for each other pool.
func (g *Gate) respondingPools(ctx context.Context) (pools []dirpool.Pool, _ error) {
	var errs []error
	for _, pool := range g.pools() {
		if err := g.Disks.CheckResponds(ctx, string(pool)); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", pool, err))
			continue
		}
		pools = append(pools, pool)
	}
	return pools, errors.Join(errs...)
}

func (s *Session) locateDirectory(v *Volume) (place, error) {
	name := v.dirName()
	if !dirpool.ValidName(name) {
		return place{}, fmt.Errorf("%s is not the path of a directory volume", v.Path)
	}
	pool := s.poolOf(v)
	if err := s.checkPool(pool); err != nil {
		return place{}, err
	}
	if err := pool.FinishSwaps(); err != nil {
		return place{}, err
	}

	if !pool.Has(name) {
		err := fmt.Errorf("%w: no pool of this node has the volume %s: mount its disk, or restore or import its data", errLost, name)
		return place{path: fspath.Real(pool.Path(name)), pool: pool}, err
	}

	record, err := pool.Record(name)
	if err != nil {
		return place{}, err
	}
	if v.pv != nil {
		if stale := ondemand.CheckPV(s.tenancy(), v.pv, v.claim, name, record); stale != nil {
			return place{}, fmt.Errorf("PersistentVolume %s %w", v.pv.Name, stale)
		}
	}

	path, err := s.attach(pool, name)
	if errors.Is(err, dirpool.ErrDamaged) {
		err = fmt.Errorf(`%w; to replace it, run %q`, err, s.overwriteCommand(v.Claim))
	}
	return place{path: path, pool: pool, record: record}, err
}

// checkPool returns an error unless the node may use a pool.
func (g *Gate) checkPool(pool dirpool.Pool) error {
	err := g.cfg.Owner.Check(pool)
	if errors.Is(err, dirpool.ErrHeld) {
		return fmt.Errorf(`%w; or, if no other node uses it and its present content is what you want, run %q`,
			err, presence.TakeoverCommand(string(pool)))
	}
	return err
}

// poolOf returns the pool that contains a Directory or, if no pool does, the pool where it belongs.
// Like the provisioner, it searches all pools if the path is not in the pool of a class: the pool
// may have been moved, or the node restored into another root directory.
func (g *Gate) poolOf(v *Volume) dirpool.Pool {
	named, name := dirpool.At(v.Path)
	if g.IsPool(string(named)) {
		return named
	}
	for _, pool := range g.pools() {
		if g.IsPool(string(pool)) && pool.Has(name) {
			return pool
		}
	}
	if pool := g.cfg.DefaultPool; pool.Has(name) && g.cfg.Owner.Check(pool) == nil {
		return pool
	}
	return g.class(v.storageClass()).Pool()
}

// attach mounts the image file of a volume in a pool, if it has one, and returns the directory with the
// volume's data. With [dirpool.ErrDamaged], the result is the directory where the data belongs.
func (s *Session) attach(pool dirpool.Pool, name string) (string, error) {
	if !pool.Attached(name) {
		if err := pool.Attach(name); err != nil {
			return fspath.Real(pool.Path(name)), err
		}
		s.attached = append(s.attached, poolVolume{pool, name})
	}
	dir := fspath.Real(pool.Path(name))
	// Only the error matters: it shows whether the directory can be read.
	_, err := treetar.IsEmpty(treetar.Tree{Dir: dir})
	if errors.Is(err, fs.ErrNotExist) || dirpool.IsCorruption(err) {
		return dir, fmt.Errorf("%w: %w", dirpool.ErrDamaged, err)
	}
	return dir, err
}

func (s *Session) locatePath(v *Volume) (place, error) {
	path := s.confine(v.Path)
	resolved, err := s.resolve(v, path)
	if err != nil {
		return place{}, err
	}
	found := place{path: resolved}
	// A directory that was adopted has no record by which a copy of the node could be recognized.
	if v.pv != nil && ondemand.Adopted(v.pv) {
		if stale := s.tenancy().CheckOrigin(v.pv); stale != nil {
			return found, fmt.Errorf("PersistentVolume %s %w", v.pv.Name, stale)
		}
	}
	if err := s.Disks.Check(path); err != nil {
		return found, err
	}
	info, err := os.Stat(found.path)
	if errors.Is(err, fs.ErrNotExist) {
		return found, fmt.Errorf("%w: %s does not exist: mount its disk, or restore or import its data; if no pod has used it yet, create that directory",
			errLost, path)
	}
	if err == nil && !info.IsDir() {
		return found, fmt.Errorf("%w: %s is not a directory", ErrNoData, v.Path)
	}
	return found, err
}

func (s *Session) locateDisk(ctx context.Context, v *Volume) (place, error) {
	if s.cfg.ConfineDir != "" {
		return place{}, fmt.Errorf("%s is outside the root directory, to which disks.confine restricts this node", v.Path)
	}
	path, err := s.resolve(v, v.Path)
	if err != nil {
		return place{}, err
	}
	if err := checkIdentity(ctx, v); err != nil {
		return place{}, err
	}
	v.formatMark = localvolume.FormatMark(filepath.Dir(s.cfg.PodsDir), v.pv.Name)
	_, err = os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return place{}, fmt.Errorf("%s does not exist: attach or mount its disk", v.Path)
	}
	return place{path: path}, err
}

// checkIdentity applies the kubelet's rule for mounting a disk.
func checkIdentity(ctx context.Context, v *Volume) error {
	want, ok := localvolume.RecordedIdentity(v.pv)
	if !ok {
		return nil
	}
	found := diskprobe.New().Inspect(ctx, v.Path)
	if found.Err != nil {
		return fmt.Errorf("%s: %w", v.Path, found.Err)
	}
	err := localvolume.CheckDisk(v.pv, want, found.Identity, localvolume.ReadDiskRecords)
	if errors.Is(err, localvolume.ErrOtherDisk) {
		return fmt.Errorf("PersistentVolume %s was created for %s, but %s is %s: put the volume back; or, if it is lost, %s",
			v.pv.Name, want.Describe(), v.Path, found.Identity.Describe(), newDiskRemedy(v))
	}
	return err
}

// newDiskRemedy says how a claim gets the disk that has replaced the claim's original disk.
func newDiskRemedy(v *Volume) shellword.Remedy {
	return shellword.Remedyf(`delete the claim and that PersistentVolume, run %q if "holdfast disks" says that the new disk `+
		`has data, and then run %q`, shellword.Command("holdfast disks wipe", v.Path), shellword.Command("holdfast restore").Flag("--claim", v.Claim).Arg("BACKUP"))
}
