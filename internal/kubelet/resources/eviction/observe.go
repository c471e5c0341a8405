package eviction

import (
	"context"
	"errors"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/lib/slowcall"
)

// mounts are the mount points of the runtime's images and writable layers; empty if unknown.
type mounts struct{ images, layers string }

// observe reads every signal, omitting those that cannot be read.
func (m *Manager) observe(ctx context.Context) (observations, layout) {
	seen := m.observeMachine()
	if m.cfg.Policy.mayThrash(seen) {
		m.lockCode()
	}
	l := m.observeDisks(ctx, seen, time.Now())
	return seen, l
}

// observeMachine reads the signals of memory and PIDs.
func (m *Manager) observeMachine() observations {
	seen := observations{}
	now := time.Now()
	free, err := m.cfg.Machine.Free()
	m.logChange("machine", err)
	if err != nil {
		return seen
	}

	if free.Memory != nil {
		m.observeMemory(seen, free.Memory, now)
	}
	if free.Rlimit != nil {
		observePIDs(seen, free.Rlimit, now)
	}
	return seen
}

func (m *Manager) observeMemory(seen observations, memory *stats.MemoryStats, now time.Time) {
	if memory.AvailableBytes == nil || memory.WorkingSetBytes == nil {
		return
	}
	available := value(memory.AvailableBytes)
	total := available + value(memory.WorkingSetBytes)
	seen[MemoryAvailable] = observation{available, total, now}

	pods, err := m.cfg.Cgroups.WorkingSet()
	m.logChange("memory of pods", err)
	if err != nil {
		return
	}
	if m.cfg.PodMemory > 0 {
		total = m.cfg.PodMemory
	}
	seen[AllocatableMemoryAvailable] = observation{total - value(&pods), total, now}
}

func observePIDs(seen observations, r *stats.RlimitStats, now time.Time) {
	if r.MaxPID == nil || r.NumOfRunningProcesses == nil {
		return
	}
	seen[PIDAvailable] = observation{*r.MaxPID - *r.NumOfRunningProcesses, *r.MaxPID, now}
}

// observeDisks reads nodefs, imagefs and containerfs. If the runtime does not respond, it uses the
// last known mount points.
func (m *Manager) observeDisks(ctx context.Context, seen observations, now time.Time) layout {
	m.updateMounts(ctx)
	node, nodeOK := m.observeDisk(seen, m.cfg.Dir, NodeFSAvailable, NodeFSInodesFree, now)
	images, imagesOK := m.observeDisk(seen, m.mounts.images, ImageFSAvailable, ImageFSInodesFree, now)
	layers, layersOK := m.observeDisk(seen, m.mounts.layers, ContainerFSAvailable, ContainerFSInodesFree, now)
	return layout{
		imagesWithVolumes: nodeOK && imagesOK && node == images,
		layersWithVolumes: nodeOK && layersOK && node == layers,
		layersWithImages:  imagesOK && layersOK && images == layers,
	}
}

// observeDisk stores the free bytes and inodes of the filesystem of path under the two given signals. It
// returns the device number, which shows whether two paths are on the same filesystem.
func (m *Manager) observeDisk(seen observations, path string, bytes, inodesFree Signal, now time.Time) (device uint64, ok bool) {
	if path == "" {
		return 0, false
	}
	disk, device, err := m.cfg.Machine.Filesystem(path)
	m.logChange(path, err)
	if err != nil {
		return 0, false
	}

	if disk.AvailableBytes != nil && value(disk.CapacityBytes) > 0 {
		// Percentages exclude blocks reserved for root, as in df, so that those cannot cause pressure.
		available := value(disk.AvailableBytes)
		seen[bytes] = observation{available, available + value(disk.UsedBytes), now}
	}
	if disk.InodesFree != nil && value(disk.Inodes) > 0 {
		seen[inodesFree] = observation{value(disk.InodesFree), value(disk.Inodes), now}
	}
	return device, true
}

var errNoImageFS = errors.New("the container runtime reports no image filesystem")

// maxMountsAge is how long the runtime's mount points are reused. They change only with its
// configuration.
const maxMountsAge = time.Minute

func (m *Manager) updateMounts(ctx context.Context) {
	if time.Since(m.mountsAt) < maxMountsAge {
		return
	}

	resp, err := slowcall.Do(ctx, m.calls, "image filesystem", m.cfg.Timeout, m.cfg.Runtime.ImageFS)
	if err == nil && mountOf(resp.GetImageFilesystems()) == "" {
		err = errNoImageFS
	}
	m.logChange("image filesystem", err)
	if err != nil {
		return
	}

	m.mountsAt = time.Now()
	m.mounts = mounts{images: mountOf(resp.GetImageFilesystems()), layers: mountOf(resp.GetContainerFilesystems())}
	if m.mounts.layers == "" {
		m.mounts.layers = m.mounts.images // older runtimes do not report a separate container filesystem
	}
}

func mountOf(filesystems []*runtimeapi.FilesystemUsage) string {
	if len(filesystems) == 0 {
		return ""
	}
	return filesystems[0].GetFsId().GetMountpoint()
}

// logChange logs each new error of a source, and its recovery, once.
func (m *Manager) logChange(what string, err error) {
	before, failed := m.lastErrors[what]
	switch {
	case err == nil && failed:
		delete(m.lastErrors, what)
		m.cfg.Log.Info("eviction stats recovered", "object", what)
	case err != nil && err.Error() != before:
		m.lastErrors[what] = err.Error()
		m.cfg.Log.Warn("cannot read eviction stats; ignoring them", "object", what, "err", err)
	}
}
