package claimdata

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A missingDisk is the finding that the disk of a claim or a host directory is not mounted.
type missingDisk struct {
	*MissingDiskError
	since time.Time
	// resolved is the path of the volume or submount without symlinks.
	resolved string
	// point is the mount point that resolved was below at the time of the finding.
	point string
	// waits is set if pods wait for the disk.
	waits bool
}

// CheckMount returns an error if no pod may use a local or hostPath PersistentVolume now. It completes
// an interrupted replacement of the volume's data. The provisioner's own CheckMount compares the
// PersistentVolume with the record.
func (g *Gate) CheckMount(ctx context.Context, pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) error {
	v, err := describe(claim, pv)
	if err != nil {
		return err
	}
	if v.Kind != Path {
		return g.checkFiles(ctx, v)
	}
	if err := g.checkAutomount(ctx, v); err != nil {
		return err
	}
	return afterDisk(g.checkDiskForPod(v), func() error { return g.checkFiles(ctx, v) })
}

// afterDisk runs check unless errDisk says that the volume's own disk is unusable. The error of check comes before
// one for missing submounts, because a subPath may be spared by the latter.
func afterDisk(errDisk error, check func() error) error {
	if missing, ok := errors.AsType[*MissingDiskError](errDisk); errDisk != nil && (!ok || !missing.IsPartial()) {
		return errDisk
	}
	return cmp.Or(check(), errDisk)
}

// checkFiles is the part of [Gate.CheckMount] that follows the check of the disk.
func (g *Gate) checkFiles(ctx context.Context, v *Volume) error {
	if v.Kind == Directory {
		if pool := g.poolOf(v); g.cfg.Owner.Check(pool) == nil {
			if err := pool.FinishSwaps(); err != nil {
				return err
			}
			// An unfinished swap inside an image file shows only once that is mounted.
			if err := pool.Attach(v.dirName()); err != nil {
				return err
			}
		}
	}

	dir := realPath(g.pathOf(v))
	if err := g.checkNotInCluster(v, dir); err != nil {
		return err
	}
	if isDevice(dir) {
		if err := g.checkWritten(v); err != nil {
			return err
		}
		return g.recoverDevice(ctx, v, dir)
	}
	top := filesystem{dir: dir}
	g.setLookalike(v.Claim, g.lookalikeIn(top))
	return g.recoverTree(v, top)
}

// CheckHostPath completes the interrupted swaps that a pod would see through its own hostPath volume, and returns
// an error if one remains.
func (g *Gate) CheckHostPath(path string) error {
	resolved := resolveIfLocal(path)
	var dirs []string
	var found lookalike
	for dir := resolved; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		dirs = append(dirs, dir)
		found = cmp.Or(found, g.lookalikeIn(filesystem{dir: dir}))
	}
	g.setLookalike(filepath.Clean(path), found)
	for _, r := range g.stageRecords() {
		if shows(resolved, r.Path) && !slices.Contains(dirs, r.Path) {
			dirs = append(dirs, r.Path)
		}
	}

	for _, dir := range dirs {
		// The pod's data is complete even if a stage that was never committed cannot be removed.
		if err := g.recoverTree(HostDirectory(dir), filesystem{dir: dir}); err != nil && g.isSwapping(dir) {
			return fmt.Errorf("%s has only a part of its files: %w", dir, err)
		}
	}
	return nil
}

// CheckHostData is [Gate.CheckHostPath] for a volume with data, whose disks the pod must also wait for.
func (g *Gate) CheckHostData(path string) error {
	errDisk := g.checkDiskForPod(HostDirectory(path))
	return afterDisk(errDisk, func() error { return g.CheckHostPath(path) })
}

// checkDiskForPod records which disk a volume is on, or that its disk is missing. A missing disk is an
// error only if the pod is to wait.
func (g *Gate) checkDiskForPod(v *Volume) error {
	path := g.confine(v.Path)
	showsSubmounts := v.showsSubmounts()
	missing := g.findMissingDisk(v)
	if missing == nil {
		g.setMissing(v.Claim, nil)
		// Neither a full disk nor a damaged record may block a pod from its data.
		_ = g.acceptDisk(path)
		if showsSubmounts {
			_ = g.acceptSubmounts(path)
		}
		g.noteBinding(v.Claim, path)
		return nil
	}

	wait := g.cfg.WaitForDisks
	found := missingDisk{MissingDiskError: missing, since: time.Now(), resolved: realPath(missing.Path), waits: wait}
	found.point, _ = mountPointOf(found.resolved) // The check has just read the mount table.
	g.setMissing(v.Claim, &found)
	if !wait || missing.IsPartial() { // Containers may start.
		g.noteBinding(v.Claim, path)
	}
	if wait {
		return missing
	}
	return nil
}

// setMissing stores the finding about a claim's disk, or removes it if found is nil.
func (g *Gate) setMissing(claim string, found *missingDisk) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if found == nil {
		delete(g.missing, claim)
		return
	}
	if earlier, ok := g.missing[claim]; ok {
		found.since = earlier.since
	}
	g.missing[claim] = *found
}

// Problems returns what the checks have found about the claims and host directories for which isUsed returns true.
// It touches no volume, so a filesystem that hangs does not block it.
func (g *Gate) Problems(isUsed func(claim string) bool) []health.Problem {
	return slices.Concat(
		g.missingDisks(isUsed),
		g.lookalikeProblems(isUsed),
		g.partlyWrittenDevices(isUsed),
		g.exportProblems(),
	)
}

func claimObject(claim string) health.Object {
	namespace, name, _ := strings.Cut(claim, "/")
	return health.Object{Kind: "PersistentVolumeClaim", Namespace: namespace, Name: name}
}

func (g *Gate) missingDisks(isUsed func(claim string) bool) []health.Problem {
	g.mu.Lock()
	missing := maps.Clone(g.missing)
	g.mu.Unlock()

	var problems []health.Problem
	for _, claim := range slices.Sorted(maps.Keys(missing)) {
		found := missing[claim]
		if !isUsed(claim) || g.hasChanged(found) {
			g.setMissing(claim, nil) // the next attempt to mount the volume checks it again
			continue
		}
		problem := health.Problem{
			Code:     health.VolumeDiskMissing,
			Severity: health.Error,
			Message:  found.cause(),
			Hint:     found.remedy(),
			Since:    found.since,
		}
		if !found.waits {
			problem.Severity = health.Warning
			problem.Message += ", and its pods were started without their data"
			problem.Hint += "; then delete the pods. With disks.waitForMounts: true they would have waited"
		}
		problems = append(problems, about(claim, problem))
	}
	return problems
}

// hasChanged reports whether a disk was mounted or a directory taken over since a finding.
func (g *Gate) hasChanged(found missingDisk) bool {
	if found.Automount {
		return g.automountAbove(found.Path) == ""
	}
	recorded, err := readMountFile(g.mountFile(found.Mount))
	if err != nil || recorded != found.Mount {
		return true
	}
	point, err := mountPointOf(found.resolved)
	return err == nil && point != found.point
}
