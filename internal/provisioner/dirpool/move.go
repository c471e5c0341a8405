package dirpool

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/diskusage"
)

// Move copies the volumes of a pool to another directory. Each copy gets a new size limit, which
// quotaOfCopy chooses. Move calls started before each volume. The error matches ErrMounted while a
// pod uses one of the volumes. Deleted volumes are not copied.
//
// Before it copies anything, Move marks both pools, so that [Node.Check] forbids their use. It clears
// the target's mark at the end. The source retains its mark and all its data. If a move is interrupted,
// the next call finds both marks and resumes it.
func (n Node) Move(ctx context.Context, from, to Pool, quota Quota, started func(name string, v *Volume)) error {
	source, err := from.Read()
	if err != nil {
		return err
	}
	for name, v := range source.Volumes {
		// A volume that cannot be copied must stop the move before the source is held.
		if v.Err != nil {
			return v.Err
		}
		if err := from.CheckUnmounted(name); err != nil {
			return fmt.Errorf("%s: %w", VolumeName(name), err)
		}
	}

	m, err := n.beginMove(from, to)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(source.Volumes)) {
		v := source.Volumes[name]
		started(name, v)
		copyData := func(dir string) error { return from.copyData(ctx, name, dir) }
		copyQuota := from.quotaOfCopy(ctx, name, v, quota)
		err := to.Import(ctx, name, v.Record, copyQuota, copyData)
		// A volume that exists was copied completely by an interrupted move.
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}

	if err := from.DetachAll(); err != nil {
		return err
	}
	if err := to.mark(m); err != nil {
		return err
	}
	return n.Register(to)
}

// quotaOfCopy returns the kind of limit for the copy of a volume. That is the kind which the class
// configures, unless the data might not fit:
//   - A volume in an image file is copied to an image file.
//   - A volume that had no limit and has outgrown its size gets no limit.
//   - No other volume is put into an image file, whose own filesystem takes a part of the size.
func (p Pool) quotaOfCopy(ctx context.Context, name string, v *Volume, configured Quota) Quota {
	if v.Limit == ImageFile {
		return QuotaImage
	}
	if !v.Enforced {
		usage, _ := diskusage.Measure(ctx, p.Path(name), diskusage.Options{}) // copying reports the error
		if int64(usage.Bytes) > v.Bytes {
			return QuotaNever
		}
	}
	if configured == QuotaImage {
		return QuotaAuto
	}
	return configured
}

// beginMove marks both pools, and returns the marker that the target gets at the end.
func (n Node) beginMove(from, to Pool) (marker, error) {
	source, err := n.read(from)
	if err != nil {
		return marker{}, err
	}
	target, err := n.read(to)
	if err != nil {
		return marker{}, err
	}

	existing, _, err := list(string(to))
	if err != nil {
		return marker{}, err
	}

	m := marker{Version: recordVersion, ID: cmp.Or(source.marker.ID, rand.Text()), Node: n.ID}
	// An interrupted move has marked both pools already.
	if source.marker.MovedTo == to && target.marker.MovingFrom == from {
		return m, nil
	}
	if err := n.Check(from); err != nil {
		return marker{}, err
	}

	ownedByOtherNode := target.marker.Node != "" && target.marker.Node != n.ID
	if len(existing) > 0 || ownedByOtherNode {
		return marker{}, fmt.Errorf("%s is already a pool: choose a new directory", to)
	}
	incomplete := m
	incomplete.MovingFrom = from
	if err := to.mark(incomplete); err != nil {
		return marker{}, err
	}
	moved := m
	moved.MovedTo = to
	return m, from.mark(moved)
}

// copyData copies with cp, which preserves owners, modes, extended attributes, hard links and holes.
func (p Pool) copyData(ctx context.Context, name, to string) error {
	if err := p.Attach(name); err != nil {
		return err
	}
	from := p.Path(name) + string(filepath.Separator) + "."
	if output, err := exec.CommandContext(ctx, "cp", "-a", "--", from, to).CombinedOutput(); err != nil {
		first, _, _ := strings.Cut(string(output), "\n")
		return fmt.Errorf("%w: %s", cmp.Or(ctx.Err(), err), first)
	}
	return nil
}
