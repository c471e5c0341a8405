package claimdata

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/ondemand"
)

// A disk is the space that some directories share: a filesystem, or the quota of one volume.
type disk struct {
	id diskID
	// dir is one of its directories.
	dir string
	// free is the free space in bytes, including the blocks that are reserved for root.
	free int64
	// available is the free space without those blocks.
	available int64
	// size is the total space without those blocks, as in [dirpool.Filesystem].
	size int64
	// compresses indicates that data may fit although its size exceeds the free space.
	compresses bool
	// lacksInodes indicates that less than a twentieth of the inodes is free.
	lacksInodes bool
}

// A diskID is equal for the directories of one disk. The device number alone would not do, because
// each btrfs subvolume has its own.
type diskID struct {
	// filesystem is the result of [diskprobe.FilesystemName].
	filesystem string
	// device is set only if that name says no more than the filesystem's type.
	device uint64
	// blocks is the total that statfs(2) reports, which tells a quota from its filesystem.
	blocks uint64
}

// diskOf describes the disk of dir, or of its nearest existing ancestor.
func diskOf(dir string) (disk, error) {
	dir = nearestExisting(dir)
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return disk{}, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	name, err := diskprobe.FilesystemName(dir)
	if err != nil {
		return disk{}, err
	}

	block := uint64(stat.Bsize)
	d := disk{
		id:          diskID{filesystem: name, blocks: stat.Blocks},
		dir:         dir,
		free:        int64(stat.Bfree * block),
		available:   int64(stat.Bavail * block),
		size:        int64((stat.Blocks - stat.Bfree + stat.Bavail) * block),
		compresses:  strings.HasPrefix(name, "btrfs") || strings.HasPrefix(name, "zfs") || stat.Blocks == 0,
		lacksInodes: stat.Ffree < stat.Files/20,
	}
	if strings.HasPrefix(name, "type") {
		var file unix.Stat_t
		if err := unix.Stat(dir, &file); err != nil {
			return disk{}, &fs.PathError{Op: "stat", Path: dir, Err: err}
		}
		d.id.device = file.Dev
	}
	return d, nil
}

func nearestExisting(path string) string {
	for path != "/" {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		path = filepath.Dir(path)
	}
	return path
}

// trashReserve returns the available bytes below which the node erases the trash on a disk.
func (g *Gate) trashReserve(d disk) int64 {
	return ondemand.TrashReserve(d.dir, d.size, g.cfg.Owner.Root, g.cfg.EvictionThreshold)
}

// poolsHaveTrash reports whether the trash of the pools on a disk contains anything. It reads all their volumes.
func (g *Gate) poolsHaveTrash(d disk) bool {
	pools := slices.DeleteFunc(g.poolsNear(d.dir), func(pool dirpool.Pool) bool {
		other, err := diskOf(string(pool))
		return err != nil || other.id != d.id
	})
	entries, _ := g.entries(pools) // an unreadable pool has no trash to protect
	return slices.ContainsFunc(entries, func(e poolEntry) bool { return e.deleted })
}

// TrashReserve returns the bytes that a file in dir must leave free, including those that are reserved
// for root, so that the node does not erase deleted volumes. It is 0 if there are none on that disk.
func (g *Gate) TrashReserve(dir string) uint64 {
	d, err := diskOf(dir)
	if err != nil {
		return 0 // the write reports it
	}
	if !g.poolsHaveTrash(d) && len(g.trashPaths(topOf(fspath.Real(d.dir)))) == 0 {
		return 0
	}
	// The margin covers what else is written before the node next checks.
	margin := d.size / 100
	reservedForRoot := d.free - d.available
	return uint64(g.trashReserve(d) + margin + reservedForRoot)
}

// A demand is the space that a change needs on a disk.
type demand struct {
	change *Change
	disk   disk
	bytes  int64
}

// planSpace chooses where the new data of each volume is written, and what becomes of its old data.
// The old data is removed only once the new is complete, so each disk needs space for both.
func (p *Plan) planSpace(ctx context.Context) error {
	refused := &RefusedError{}
	var demands []demand
	for _, c := range p.Changes {
		if !c.writes() {
			continue
		}
		if c.Volume.Kind == Block {
			// A raw device is overwritten in place, so it needs no space on any disk.
			p.chooseTrash(c, disk{}, 0)
			continue
		}
		d, err := p.chooseMethod(ctx, c)
		if err != nil {
			refused.add(c.Volume, err)
			continue
		}
		demands = append(demands, d)
	}

	if len(refused.Claims) > 0 {
		return refused
	}

	total := map[diskID]int64{}
	expected := map[diskID]int64{}
	for _, d := range demands {
		total[d.disk.id] += d.bytes
		expected[d.disk.id] += p.expectedBytes(ctx, d)
	}
	if err := p.planEvictions(ctx, demands, expected); err != nil {
		return err
	}
	p.notePoolErasures(demands, expected)
	for _, d := range demands {
		if total[d.disk.id] > d.disk.free && !d.disk.compresses {
			p.sequential = true
		}
	}

	if p.sequential {
		if err := p.checkSequence(ctx, demands); err != nil {
			return err
		}
	}
	for _, d := range demands {
		p.chooseTrash(d.change, d.disk, expected[d.disk.id])
	}
	return nil
}

// expectedBytes returns what a change is expected to write. A stream of unknown size is most likely another version
// of the present data. That estimate decides only about the trash, and never rejects the change.
func (p *Plan) expectedBytes(ctx context.Context, d demand) int64 {
	c := d.change
	if d.bytes > 0 || c.Need != (Usage{}) || c.Action != Replace || c.damaged {
		return d.bytes
	}
	top, err := openFilesystem(ctx, c.Volume, c.at.path, false)
	if err != nil {
		return 0 // The write reports it.
	}
	defer top.close()
	present, _ := treetar.Measure(ctx, p.presentTree(c, top.dir)) // Damaged data must not prevent its own replacement.
	return present.Space
}

// checkSequence returns an error unless the volumes fit one after the other, if the old data of each
// is erased before the next is written.
func (p *Plan) checkSequence(ctx context.Context, demands []demand) error {
	refused := &RefusedError{}
	used := map[diskID]int64{}
	for _, d := range demands {
		c := d.change
		left := d.disk.free - used[d.disk.id]
		if d.bytes > left && !d.disk.compresses {
			refused.add(c.Volume, errDiskFull(c, d.bytes, left))
			continue
		}
		freed, err := p.footprint(ctx, c)
		if err != nil {
			refused.add(c.Volume, err)
			continue
		}
		used[d.disk.id] += d.bytes - freed
	}

	if len(refused.Claims) > 0 {
		return refused
	}
	return nil
}

func errDiskFull(c *Change, bytes, left int64) error {
	remedy := "free some space there"
	switch {
	case c.Volume.Kind == Disk && c.Action == Replace:
		remedy = "delete files of the claim; or " + wipeRemedy
	case c.Volume.Kind == Disk:
		remedy = "use a larger disk"
	case !c.newVolume && c.at.record.Limit != "":
		remedy = "expand the claim, or delete files of it"
	case c.damaged && c.at.record.Limit == dirpool.ImageFile:
		remedy += ", or give the damaged data up by removing disk.img from " + filepath.Dir(c.at.pool.Path(c.Volume.dirName()))
	}
	if c.Action == Replace {
		remedy = "its old data is retained until the new is complete, so " + remedy
	}
	return fmt.Errorf("its data needs %s, and the disk of %s has %s left: %s",
		units.Size(bytes), c.Volume.Path, units.Size(max(left, 0)), remedy)
}

// footprint returns the bytes that erasing the old data of a volume frees on its disk.
func (p *Plan) footprint(ctx context.Context, c *Change) (int64, error) {
	switch {
	case c.newVolume && c.at.record.Limit == dirpool.ImageFile:
		return c.at.record.Bytes, nil
	case c.Action != Replace, c.damaged, isDevice(c.at.path):
		return 0, nil
	}
	survey, err := treetar.Measure(ctx, p.presentTree(c, c.at.path))
	return survey.Space, err
}

// chooseMethod decides between a new volume and a stage inside the directory, and returns the space
// that the chosen method needs.
func (p *Plan) chooseMethod(ctx context.Context, c *Change) (demand, error) {
	if c.Volume.Kind == Directory {
		d, err := p.sizeVolume(c)
		if err != nil {
			return demand{}, err
		}
		c.newVolume = c.lost || c.damaged || p.prefersNewVolume(c, d)
		if c.newVolume {
			return d, nil
		}
	}

	filesystem, err := openFilesystem(ctx, c.Volume, c.at.path, false)
	if err != nil {
		return demand{}, err
	}
	defer filesystem.close()
	d, err := diskOf(filesystem.dir)
	if err != nil {
		return demand{}, err
	}

	// What an interrupted command has written is removed before the new data is written.
	bytes := c.Need.Space
	for _, r := range p.session.stageRecords() {
		abandoned, err := r.id.Space(ctx, filesystem.dir)
		if err != nil {
			return demand{}, err
		}
		bytes = max(bytes-abandoned, 0)
	}
	if bytes > 0 {
		bytes += stageOverhead
	}
	return demand{change: c, disk: d, bytes: bytes}, nil
}

// stageOverhead is the space for the directories and records that a swap writes beside the new data.
const stageOverhead = 64 << 10

// sizeVolume sets the size and quota that a new volume for a Directory would have, and returns what
// that volume would need in its pool.
func (p *Plan) sizeVolume(c *Change) (demand, error) {
	v := c.Volume
	switch {
	case c.lost:
		c.quota = p.session.class(v.storageClass()).Quota
	case c.at.record.Limit == dirpool.ImageFile:
		c.quota = dirpool.QuotaImage
	case c.at.record.Limit == "":
		c.quota = dirpool.QuotaNever
	default:
		c.quota = dirpool.QuotaAuto
	}

	c.size = dirpool.Fit(c.record().Bytes, c.quota, c.Need.Space, c.Need.Files)

	// A command that was killed on a stopped node has left what it wrote, which must not count as used.
	if err := sweep(c.at.pool); err != nil {
		p.session.progress.Step("Warning: " + err.Error())
	}
	d, err := diskOf(string(c.at.pool))
	if c.quota == dirpool.QuotaImage {
		d.compresses = false // the file is allocated in full
		return demand{change: c, disk: d, bytes: c.size}, err
	}
	return demand{change: c, disk: d, bytes: c.Need.Space}, err
}

// prefersNewVolume reports whether an existing Directory is better replaced as a whole. That is
// atomic, works under any quota, and leaves the old volume complete for the trash. whole is the space
// that the new volume would need.
func (p *Plan) prefersNewVolume(c *Change, whole demand) bool {
	name := c.Volume.dirName()
	if c.successor != nil {
		name = c.successor.name
	}
	// A pod that waits for something else may have the old directory mounted already.
	isMounted := !p.podsWillStop && c.at.pool.CheckUnmounted(name) != nil
	if isMounted || len(c.enclaves) > 0 || len(c.Only) > 0 {
		return false
	}
	outgrown := c.size > c.at.record.Bytes
	if outgrown {
		return true
	}
	fitsTwice := whole.bytes <= whole.disk.free || c.quota != dirpool.QuotaImage
	return c.Action == Replace && fitsTwice
}

// chooseTrash decides where the old data of a volume is retained, and says so if it is not.
// written is the number of bytes that the whole plan is expected to write to the volume's disk d.
func (p *Plan) chooseTrash(c *Change, d disk, written int64) {
	s := p.session
	e := &c.entry
	*e = s.newEntry(c.Volume, c.at)
	e.Unchanged = sets.List(sets.New(enclavePaths(c.enclaves)...).Insert(c.Excluded...))
	e.Only = c.Only
	e.Application = p.application
	e.Whole = c.newVolume
	if c.newVolume {
		e.Pool = string(c.at.pool)
	}
	if c.successor != nil {
		e.Path = fspath.Real(c.at.pool.Path(c.Volume.dirName()))
	}
	if c.Action != Replace {
		e.WasEmpty = true
		e.Period = 0
		return
	}

	const erased = "its present data cannot go to the trash, and is ERASED "
	switch {
	case c.Volume.Kind == Block:
		e.Period = 0
		c.erasure = erased + "as far as the new data reaches, while that is written, because it is a raw device"
	case e.Period == 0:
		c.erasure = erased + "once the new data is complete, because the trashPeriod of its class is 0"
	case p.sequential && written > d.free:
		e.Period = 0
		c.lacksSpace = true
		c.erasure = erased + "once the new data is complete, because the disk has no room for the old and the new data of all claims"
	case s.erasesEarly(d, written):
		c.lacksSpace = true
		c.erasure = "its present data goes to the trash, but the node will ERASE it from there at once, because the disk is nearly full"
	default:
		return
	}
	c.Notes = append(c.Notes, c.erasure)
}

// erasesEarly reports whether the node erases the trash on a disk once that many bytes are written to it.
func (g *Gate) erasesEarly(d disk, written int64) bool {
	return d.lacksInodes || d.available-written < g.trashReserve(d)
}

// trashFor returns a pool to whose trash files can be renamed from the directory of a volume, or "".
func (g *Gate) trashFor(v *Volume, at place) dirpool.Pool {
	// Nothing can be renamed out of a quota.
	if v.Kind == Directory && at.record.Limit != "" {
		return ""
	}
	pools := g.poolsNear(at.path)
	i := slices.IndexFunc(pools, func(pool dirpool.Pool) bool {
		return sameSubvolume(at.path, nearestExisting(string(pool))) && g.cfg.Owner.Check(pool) == nil
	})
	if i < 0 {
		return ""
	}
	return pools[i]
}

// sameSubvolume reports whether two directories are on the same mount, and on btrfs in the same subvolume.
func sameSubvolume(a, b string) bool {
	type subvolumeID struct{ mount, device uint64 }
	identify := func(dir string) (id subvolumeID, err error) {
		f, err := os.OpenFile(dir, unix.O_PATH|unix.O_DIRECTORY, 0)
		if err != nil {
			return id, err
		}
		defer f.Close()
		var stat unix.Stat_t
		if err := unix.Fstat(int(f.Fd()), &stat); err != nil {
			return id, err
		}
		mount, err := mounttree.MountID(f)
		return subvolumeID{mount: mount, device: stat.Dev}, err
	}
	first, errFirst := identify(a)
	second, errSecond := identify(b)
	return errFirst == nil && errSecond == nil && first == second
}
