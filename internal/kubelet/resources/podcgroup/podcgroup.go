// Package podcgroup manages the cgroups above containers: one for all pods, one for each of the two
// lower QoS classes, and one per pod. It also computes the node allocatable limits from the
// configured Reservation, and applies the reserved amounts to the cgroups of the host's daemons.
//
//	<parent>/kubepods                      all pods; Guaranteed pods directly below
//	<parent>/kubepods/burstable/pod<UID>
//	<parent>/kubepods/besteffort/pod<UID>
//
// These are the upstream kubelet's names with the cgroupfs driver. With the systemd driver each
// cgroup is a transient slice, also under upstream's name:
//
//	/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod<UID>.slice
//
// On a v1 or hybrid host each cgroup exists in every mounted hierarchy, because the runtime creates
// container cgroups in all of them. On a v2 host it exists once, with its controllers delegated to
// its children.
//
// The package persists nothing: after a restart, a pod's state is rebuilt by its next Ensure. It
// starts no goroutines, and a Manager is safe for concurrent use.
package podcgroup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubectl/pkg/util/qos"
)

// Elements of cgroup paths.
const (
	podsGroup       = "kubepods"
	burstableGroup  = "burstable"
	bestEffortGroup = "besteffort"
	podPrefix       = "pod"
)

// ErrBusy is returned by Destroy and RemoveAll when a cgroup still contains processes. The caller
// should retry later.
var ErrBusy = errors.New("cgroup is busy")

// Config configures a Manager.
type Config struct {
	// Parent is the cgroup above kubepods, such as /holdfast-ab12cd. Default: the root cgroup.
	Parent string
	// Driver determines the node's cgroup driver. It is called until it succeeds once, and until
	// then no cgroup is created or removed. Default: the zero Driver.
	Driver func(context.Context) (Driver, error)
	// NodeMilliCPU is the node's allocatable CPU. It sets the weight of all pods relative to the
	// rest of the host. 0 leaves the kernel's default.
	NodeMilliCPU int64
	// AllocatableMemory (bytes) and AllocatablePIDs are the limits that EnforceAllocatable sets on
	// all pods together. 0 means unlimited.
	AllocatableMemory, AllocatablePIDs int64
	// PidsLimit is the maximum number of processes per pod. 0 or less means unlimited.
	PidsLimit int64
	// NoCPUQuota leaves the pods' CPU limits unenforced.
	NoCPUQuota bool
	// HasExclusiveCPUs reports whether one of a pod's containers has exclusive CPUs. As upstream,
	// such a pod has no CPU quota. Optional.
	HasExclusiveCPUs func(*v1.Pod) bool
	// CPUPeriod is the CFS quota period. Default: 100ms.
	CPUPeriod time.Duration
	// NoSwap prevents pods from using swap. Like upstream's swapBehavior NoSwap, it requires cgroup
	// v2.
	NoSwap bool
	// CountAllocated makes Usage and WorkingSet omit all page cache, and Usage include swap. A pod's usage then
	// follows what it has allocated, and not the files that it reads or the pages that the kernel swaps out.
	CountAllocated bool
	// Metrics receives the duration of operations. Optional.
	Metrics prometheus.Registerer
	// Log reports the cleanup of orphaned cgroups and processes. Optional.
	Log *slog.Logger
}

// A Manager creates and removes pod cgroups.
type Manager struct {
	cfg       Config
	tree      tree
	durations durations

	// layout is that of the zero Driver until Resolve has succeeded.
	layout atomic.Pointer[layout]

	mu                sync.Mutex          // guards the fields below and serializes the creation of shared parents
	burstable         map[types.UID]int64 // CPU request of each Burstable pod, in millicores
	units             units
	present           map[types.UID]bool // pods that may have a cgroup
	listed            time.Time          // when present was last updated from the filesystem
	resolved          bool               // the cgroup driver is known
	sharedGroupsReady bool               // ensureSharedGroupsLocked has succeeded
}

// New detects the host's cgroup hierarchies and returns a Manager. It creates no cgroups.
func New(cfg Config) (*Manager, error) {
	t, err := detect()
	if err != nil {
		return nil, fmt.Errorf("find cgroup filesystems: %w", err)
	}
	return newManager(cfg, t)
}

func newManager(cfg Config, t tree) (*Manager, error) {
	cfg.Parent = path.Join("/", cfg.Parent)
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if len(t.dirs) == 0 {
		return nil, errors.New("no cgroup filesystem is mounted")
	}
	if cfg.Metrics != nil {
		cfg.Metrics.MustRegister(newVersionGauge(t.unified))
	}
	m := &Manager{
		cfg:       cfg,
		tree:      t,
		durations: newDurations(cfg.Metrics),
		burstable: map[types.UID]int64{},
		present:   map[types.UID]bool{},
		units:     units{applied: map[string]properties{}},
		resolved:  cfg.Driver == nil,
	}
	m.layout.Store(newLayout(Driver{}, cfg.Parent))
	return m, nil
}

// Resolve determines the cgroup driver, unless it is already known. Methods that take a context
// call it themselves; the others use the correct paths only afterwards.
func (m *Manager) Resolve(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.resolveLocked(ctx)
}

func (m *Manager) resolveLocked(ctx context.Context) error {
	if m.resolved {
		return nil
	}
	driver, err := m.cfg.Driver(ctx)
	if err != nil {
		return fmt.Errorf("find the cgroup driver: %w", err)
	}
	m.layout.Store(newLayout(driver, m.cfg.Parent))
	m.resolved = true
	return nil
}

// V2 reports whether the host has only the unified hierarchy, as opposed to a v1 or hybrid setup.
func (m *Manager) V2() bool { return m.tree.unified }

// LimitsSwap reports whether cgroups can have a swap limit, which takes v2 and swap accounting.
func (m *Manager) LimitsSwap() bool { return m.V2() && accountsSwap(os.DirFS(m.tree.dirs[""])) }

// HasSwapLimits is like LimitsSwap, but does not guess. While no cgroup has the memory controller,
// LimitsSwap assumes swap accounting and HasSwapLimits reports false.
func (m *Manager) HasSwapLimits() bool { return m.V2() && hasSwapLimits(os.DirFS(m.tree.dirs[""])) }

// accountsSwap reports whether the kernel accounts for swap. It inspects the root's children, because the
// root has no limit files. If no child has the memory controller yet, as after a boot without systemd,
// it assumes the kernel's default and returns true.
func accountsSwap(hierarchy fs.FS) bool {
	memory, _ := fs.Glob(hierarchy, "*/memory.max") // the pattern is valid
	return len(memory) == 0 || hasSwapLimits(hierarchy)
}

func hasSwapLimits(hierarchy fs.FS) bool {
	swap, _ := fs.Glob(hierarchy, "*/memory.swap.max") // the pattern is valid
	return len(swap) > 0
}

// Ensure creates a pod's cgroup and its parents, sets its limits, and returns the path to use as
// the sandbox's cgroup parent. It writes only values that differ, so it is cheap to call on every
// sync. It lowers no memory or swap limit below the pod's usage; see CheckMemoryLimit.
func (m *Manager) Ensure(ctx context.Context, pod *v1.Pod) (string, error) {
	if err := validUID(pod.UID); err != nil {
		return "", err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.ensureSharedGroupsLocked(ctx); err != nil {
		return "", err
	}

	operation := "create"
	if m.present[pod.UID] {
		operation = "update"
	}
	defer m.durations.observe(operation, time.Now())
	m.present[pod.UID] = true
	want := limitsOf(pod, &m.cfg)
	if m.cfg.HasExclusiveCPUs != nil && m.cfg.HasExclusiveCPUs(pod) {
		want.quota = 0
	}

	group := m.layout.Load().pod(want.class, pod.UID)
	want.memory = m.tree.safeMemoryLimit(group, want.memory)
	want.swap = m.swapLimitOf(group)
	if err := m.createLocked(ctx, group, podProperties(m.V2(), want)); err != nil {
		return "", err
	}
	if err := m.tree.set(group, want); err != nil {
		return "", fmt.Errorf("limit cgroup %s: %w", group, err)
	}

	milliCPU, counted := m.burstable[pod.UID]
	if want.class == v1.PodQOSBurstable && (!counted || milliCPU != want.milliCPU) {
		m.burstable[pod.UID] = want.milliCPU
		if err := m.updateBurstableWeightLocked(ctx); err != nil {
			delete(m.burstable, pod.UID) // so that the next call writes the weight
			return "", err
		}
	}
	return group, nil
}

// Group returns the path of a pod's cgroup, whether or not it exists.
func (m *Manager) Group(pod *v1.Pod) string {
	return m.layout.Load().pod(qos.GetPodQOS(pod), pod.UID)
}

// Container returns the path of the cgroup that the runtime creates below podGroup for a container
// or sandbox.
func (m *Manager) Container(podGroup, id string) string {
	return podGroup + "/" + m.layout.Load().container(id)
}

// AllPods returns the path of the cgroup that contains all pods.
func (m *Manager) AllPods() string { return m.layout.Load().pods }

// AllocatableMemory returns the memory limit of all pods together in bytes, or 0 if there is none.
func (m *Manager) AllocatableMemory() int64 { return m.cfg.AllocatableMemory }

// EnforceAllocatable sets or clears the limits on all pods together. A memory limit below their
// working set is an error until the working set drops.
func (m *Manager) EnforceAllocatable(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.ensureSharedGroupsLocked(ctx); err != nil {
		return err
	}
	memory, errMemory := m.safeAllocatableMemory() // the PID limit applies in spite of an error
	bounds := boundProperties(m.V2(), memory, m.cfg.AllocatablePIDs)
	if err := m.createLocked(ctx, m.AllPods(), bounds); err != nil {
		return err
	}
	if err := m.tree.bound(m.AllPods(), memory, m.cfg.AllocatablePIDs); err != nil {
		return fmt.Errorf("limit cgroup %s: %w", m.AllPods(), err)
	}
	return errMemory
}

// Destroy removes the cgroups, in any QoS class, of a pod whose containers are gone. Like the
// upstream kubelet, it kills any remaining processes, since an interrupted start can leave one that
// the runtime does not know. A pod without cgroups is not an error. If processes remain when ctx is
// done, Destroy removes what it can and returns ErrBusy.
func (m *Manager) Destroy(ctx context.Context, uid types.UID) error {
	defer m.durations.observe("destroy", time.Now())
	logged := false
	for {
		err := m.remove(ctx, uid)
		if !errors.Is(err, ErrBusy) {
			return err
		}
		killed, errKill := m.Kill(uid)
		if errKill != nil {
			return errors.Join(err, errKill)
		}
		if len(killed) > 0 && !logged {
			logged = true
			m.cfg.Log.Warn("killed stray processes in a pod cgroup", "podUID", uid, "pid", killed)
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(killPollInterval):
		}
	}
}

// killPollInterval is how long to wait for killed processes to exit before retrying the removal.
const killPollInterval = 10 * time.Millisecond

// Kill kills the processes in a pod's cgroups and returns their PIDs.
func (m *Manager) Kill(uid types.UID) ([]int, error) {
	var found []int
	for _, group := range m.layout.Load().candidates(uid) {
		pids, err := m.tree.processes(group)
		if err != nil {
			return nil, fmt.Errorf("find processes of pod %s: %w", uid, err)
		}
		found = append(found, pids...)
	}
	for _, pid := range found {
		if err := unix.Kill(pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
			return nil, fmt.Errorf("kill process %d of pod %s: %w", pid, uid, err)
		}
	}
	// Under v1 a frozen process dies only once it is thawed. runc freezes a container's cgroup while
	// it sets limits, and leaves it frozen if it is interrupted.
	for _, group := range m.layout.Load().candidates(uid) {
		if err := m.tree.thawRecursively(group); err != nil {
			return nil, fmt.Errorf("thaw cgroup %s: %w", group, err)
		}
	}
	return found, nil
}

// remove removes a pod's cgroups and their empty children.
func (m *Manager) remove(ctx context.Context, uid types.UID) error {
	if err := validUID(uid); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.resolveLocked(ctx); err != nil {
		return err
	}
	var errs []error
	for _, group := range m.layout.Load().candidates(uid) {
		errs = append(errs, m.removeLocked(ctx, group))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("remove cgroups of pod %s: %w", uid, err)
	}
	delete(m.present, uid)
	if _, ok := m.burstable[uid]; ok {
		delete(m.burstable, uid)
		return m.updateBurstableWeightLocked(ctx)
	}
	return nil
}

// List returns, in no particular order, the pods that have a cgroup in any hierarchy.
func (m *Manager) List() ([]types.UID, error) {
	found := map[types.UID]bool{}
	l := m.layout.Load()
	for _, parent := range l.classes() {
		names, err := m.tree.children(parent)
		if err != nil {
			return nil, fmt.Errorf("list cgroups below %s: %w", parent, err)
		}
		for _, name := range names {
			if uid, ok := l.podOf(name); ok {
				found[uid] = true
			}
		}
	}
	uids := make([]types.UID, 0, len(found))
	for uid := range found {
		uids = append(uids, uid)
	}
	return uids, nil
}

// Sweep removes the cgroups of all pods that are not known. A cgroup that still has processes,
// because its containers are being stopped, is left for the next sweep.
func (m *Manager) Sweep(ctx context.Context, known func(types.UID) bool) error {
	uids, err := m.podsWithCgroups(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, uid := range uids {
		if known(uid) {
			continue
		}
		err := m.remove(ctx, uid)
		switch {
		case errors.Is(err, ErrBusy): // left for the next sweep
		case err != nil:
			errs = append(errs, err)
		default:
			m.cfg.Log.Debug("removed orphaned cgroup", "pod", uid)
		}
	}
	return errors.Join(errs...)
}

// relistPeriod is how long Sweep may miss a cgroup that another process created.
const relistPeriod = 30 * time.Second

// podsWithCgroups returns the pods that may have a cgroup. It caches the listing, which would otherwise
// be a seventh of an idle kubelet's work.
func (m *Manager) podsWithCgroups(ctx context.Context) ([]types.UID, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.resolveLocked(ctx); err != nil {
		return nil, err
	}
	if time.Since(m.listed) >= relistPeriod {
		uids, err := m.List()
		if err != nil {
			return nil, err
		}
		for _, uid := range uids {
			m.present[uid] = true
		}
		m.listed = time.Now()
	}
	return slices.Collect(maps.Keys(m.present)), nil
}

// RemoveAll removes all of this instance's cgroups: the whole tree at Config.Parent or, if that is
// the root cgroup, at kubepods.
func (m *Manager) RemoveAll(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.resolveLocked(ctx); err != nil {
		return err
	}
	top := m.layout.Load().parent
	if top == "/" {
		top = m.AllPods()
	}
	m.sharedGroupsReady = false
	clear(m.burstable)
	clear(m.units.applied)
	if err := m.removeLocked(ctx, top); err != nil {
		return fmt.Errorf("remove cgroup %s: %w", top, err)
	}
	return nil
}

// ensureSharedGroupsLocked creates the cgroups that all pods share. It sets their weights once per process,
// so later manual changes are respected.
func (m *Manager) ensureSharedGroupsLocked(ctx context.Context) error {
	if m.sharedGroupsReady {
		return nil
	}
	if err := m.resolveLocked(ctx); err != nil {
		return err
	}

	l := m.layout.Load()
	if m.cfg.NodeMilliCPU > 0 {
		for _, group := range []string{l.parent, l.pods} {
			if group == "/" {
				continue
			}
			if err := m.setWeightLocked(ctx, group, cpuShares(m.cfg.NodeMilliCPU)); err != nil {
				return err
			}
		}
	}

	for _, group := range l.classes() {
		if err := m.createLocked(ctx, group, nil); err != nil {
			return err
		}
	}

	if err := m.setWeightLocked(ctx, l.bestEffort, minShares); err != nil {
		return err
	}
	// The Burstable cgroup's weight is set with the first Burstable pod instead: after a restart it
	// contains running pods that Ensure has not seen yet.
	m.sharedGroupsReady = true
	return nil
}

// updateBurstableWeightLocked sets the Burstable cgroup's CPU weight to the sum of its pods'
// requests, as the upstream kubelet does, so that Guaranteed pods retain their share.
func (m *Manager) updateBurstableWeightLocked(ctx context.Context) error {
	var sum int64
	for _, milli := range m.burstable {
		sum += milli
	}
	return m.setWeightLocked(ctx, m.layout.Load().burstable, cpuShares(sum))
}

// setWeightLocked sets a cgroup's CPU weight, given as v1 shares.
func (m *Manager) setWeightLocked(ctx context.Context, group string, shares int64) error {
	if err := m.createLocked(ctx, group, weightProperties(m.V2(), shares)); err != nil {
		return err
	}
	if err := m.tree.setShares(group, shares); err != nil {
		return fmt.Errorf("set the CPU weight of cgroup %s: %w", group, err)
	}
	return nil
}

// createLocked creates a cgroup. With the systemd driver, that is a slice with properties p, plus a
// plain cgroup in each hierarchy that systemd does not manage.
func (m *Manager) createLocked(ctx context.Context, group string, p properties) error {
	if m.layout.Load().Systemd {
		if !m.tree.has(group) {
			delete(m.units.applied, group) // the slice may have been stopped externally
		}
		if err := m.units.ensure(ctx, group, p); err != nil {
			return err
		}
	}
	if err := m.tree.create(group); err != nil {
		return fmt.Errorf("create cgroup %s: %w", group, err)
	}
	return nil
}

// removeLocked removes a cgroup and its children, unless it has processes.
func (m *Manager) removeLocked(ctx context.Context, group string) error {
	if m.layout.Load().Systemd && m.tree.has(group) {
		// Stopping a slice would kill its processes.
		pids, err := m.tree.processes(group)
		if err != nil {
			return err
		}
		if len(pids) > 0 {
			return fmt.Errorf("%s: %w", group, ErrBusy)
		}
		if err := stopSlice(ctx, group); err != nil {
			return err
		}
	}
	delete(m.units.applied, group)
	return m.tree.remove(group)
}

// validUID rejects a UID that would escape its parent directory.
func validUID(uid types.UID) error {
	if uid == "" || strings.ContainsAny(string(uid), "/\x00") || strings.Contains(string(uid), "..") {
		return fmt.Errorf("pod UID %q cannot name a cgroup", uid)
	}
	return nil
}
