// Package podcgroup keeps the control groups that stand above containers: one
// for all pods, one for each of the two lower QoS classes, one for each pod.
//
//	<parent>/kubepods                      all pods; Guaranteed pods directly below
//	<parent>/kubepods/burstable/pod<UID>
//	<parent>/kubepods/besteffort/pod<UID>
//
// The names are the upstream kubelet's with the cgroupfs driver. With the systemd
// driver each group is a transient slice, again under upstream's name:
//
//	/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod<UID>.slice
//
// On a v1 or hybrid host each group exists in every mounted hierarchy, because the
// runtime makes its containers' groups in all of them; on a v2 host it exists
// once, with the controllers handed down.
//
// The package reads and writes the cgroup filesystems, asks systemd, and keeps
// nothing else: what it knows of a pod after a restart comes back with the
// pod's next Ensure. A Manager may be used by several goroutines.
package podcgroup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubectl/pkg/util/qos"
)

// The parts of a group's path that this package names.
const (
	podsGroup       = "kubepods"
	burstableGroup  = "burstable"
	bestEffortGroup = "besteffort"
	podPrefix       = "pod"
)

// ErrBusy is returned by End and RemoveAll when a group still holds processes. The
// caller tries again later.
var ErrBusy = errors.New("cgroup is busy")

// Config says where the groups are and what bounds them.
type Config struct {
	// Parent is the group above kubepods, such as /holdfast-ab12cd. Default: the root group.
	Parent string
	// Driver finds out the node's driver. It is called until it has answered once,
	// and until then no group is made or removed. Default: the zero Driver.
	Driver func(context.Context) (Driver, error)
	// NodeMilliCPU is what the node has for pods, in thousandths of a CPU;
	// pods as a whole get that weight against the rest of the machine. 0
	// leaves the kernel's weight.
	NodeMilliCPU int64
	// AllocatableMemory is how many bytes all pods together may have, and AllPIDs how many
	// processes and threads, once Bound was called. 0: no limit.
	AllocatableMemory, AllocatablePIDs int64
	// PidsLimit is how many processes a pod may have. 0 or less: no limit.
	PidsLimit int64
	// NoSwap keeps pods out of swap. As upstream's swapBehavior of that name, it needs cgroup v2.
	NoSwap bool
	// Log gets one line for each pod whose left-over group was removed, at debug level.
	Log *slog.Logger
}

// A Manager makes and removes the groups of pods.
type Manager struct {
	cfg    Config
	tree   tree
	layout atomic.Pointer[layout] // the zero Driver's until resolved

	mu         sync.Mutex          // guards the fields below, and keeps two pods from making a shared parent at once
	burstable  map[types.UID]int64 // thousandths of a CPU asked for by each burstable pod
	units      units
	present    map[types.UID]bool // pods that may have a group
	listed     time.Time          // when present was last completed from the filesystems
	resolved   bool
	topIsReady bool
}

// New finds the machine's cgroup filesystems. It makes no group.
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
	m := &Manager{cfg: cfg, tree: t, burstable: map[types.UID]int64{}, present: map[types.UID]bool{}, units: units{told: map[string]properties{}}, resolved: cfg.Driver == nil}
	m.layout.Store(newLayout(Driver{}, cfg.Parent))
	return m, nil
}

// Resolve finds out the node's driver, unless it is known. Methods that take a
// context do that themselves; the others name and read the right groups only after it.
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

// V2 reports whether the machine has the unified hierarchy alone. Where it is
// false, the machine is a v1 or a hybrid one.
func (m *Manager) V2() bool { return m.tree.unified }

// Ensure makes the group of pod, with those above it, sets its limits, and
// returns its path as the runtime wants it for a sandbox. It changes only what
// differs, so it is cheap to call at every sync.
func (m *Manager) Ensure(ctx context.Context, pod *v1.Pod) (string, error) {
	if err := validUID(pod.UID); err != nil {
		return "", err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.ensureTopLocked(ctx); err != nil {
		return "", err
	}
	m.present[pod.UID] = true
	want := limitsOf(pod, m.cfg.PidsLimit)
	want.noSwap = m.cfg.NoSwap
	group := m.layout.Load().pod(want.class, pod.UID)
	if err := m.makeLocked(ctx, group, podProperties(m.V2(), want)); err != nil {
		return "", err
	}
	if err := m.tree.set(group, want); err != nil {
		return "", fmt.Errorf("limit cgroup %s: %w", group, err)
	}
	if want.class == v1.PodQOSBurstable && m.burstable[pod.UID] != want.milliCPU {
		m.burstable[pod.UID] = want.milliCPU
		if err := m.weighBurstableLocked(ctx); err != nil {
			return "", err
		}
	}
	return group, nil
}

// Group returns the path of a pod's group, whether or not it is there.
func (m *Manager) Group(pod *v1.Pod) string {
	return m.layout.Load().pod(qos.GetPodQOS(pod), pod.UID)
}

// Container returns the path of the group that the runtime makes for a container or
// a sandbox, below that of its pod.
func (m *Manager) Container(podGroup, id string) string {
	return podGroup + "/" + m.layout.Load().container(id)
}

// AllPods returns the path of the group of all pods.
func (m *Manager) AllPods() string { return m.layout.Load().pods }

// AllocatableMemory is how many bytes all pods together may have; 0: no limit.
func (m *Manager) AllocatableMemory() int64 { return m.cfg.AllocatableMemory }

// EnforceAllocatable sets the limits of all pods together, or takes away those of before. One that
// is lower than what pods have already is an error until they have less.
func (m *Manager) EnforceAllocatable(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.ensureTopLocked(ctx); err != nil {
		return err
	}
	if err := m.makeLocked(ctx, m.AllPods(), boundProperties(m.V2(), m.cfg.AllocatableMemory, m.cfg.AllocatablePIDs)); err != nil {
		return err
	}
	if err := m.tree.bound(m.AllPods(), m.cfg.AllocatableMemory, m.cfg.AllocatablePIDs); err != nil {
		return fmt.Errorf("limit cgroup %s: %w", m.AllPods(), err)
	}
	return nil
}

// Destroy removes the groups of a pod whose containers are gone, whatever its class,
// and first kills what still runs in them: a start that broke off can leave a
// process that no runtime knows, and upstream's kubelet kills such ones here, too.
// A pod without groups is no error. What has not died when ctx ends gives ErrBusy,
// and the rest is removed.
func (m *Manager) Destroy(ctx context.Context, uid types.UID) error {
	for told := false; ; {
		err := m.remove(ctx, uid)
		if !errors.Is(err, ErrBusy) {
			return err
		}
		killed, errKill := m.kill(uid)
		if errKill != nil {
			return errors.Join(err, errKill)
		}
		if len(killed) > 0 && !told {
			told = true
			m.cfg.Log.Warn("Processes that no container had were killed", "podUID", uid, "pid", killed)
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(lookAgain):
		}
	}
}

// lookAgain is how long a killed process is given before its group is looked at anew.
const lookAgain = 10 * time.Millisecond

// kill kills the processes of a pod's groups and returns them.
func (m *Manager) kill(uid types.UID) ([]int, error) {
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
	return found, nil
}

// remove removes the groups of a pod with the empty groups below.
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
		return m.weighBurstableLocked(ctx)
	}
	return nil
}

// List returns the pods that have a group in any hierarchy, in no order.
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

// Sweep removes the groups of all pods that are not known. One that still has
// processes is left for the next sweep: its containers are being stopped.
func (m *Manager) Sweep(ctx context.Context, known func(types.UID) bool) error {
	uids, err := m.withGroups(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, uid := range uids {
		if known(uid) {
			continue
		}
		switch err := m.remove(ctx, uid); {
		case errors.Is(err, ErrBusy):
		case err != nil:
			errs = append(errs, err)
		default:
			m.cfg.Log.Debug("Left-over cgroup was removed", "pod", uid)
		}
	}
	return errors.Join(errs...)
}

// relistPeriod is how long a group that somebody else made may go unnoticed by Sweep.
const relistPeriod = 30 * time.Second

// withGroups returns the pods that may have a group. Listing every hierarchy for each
// sweep would be a seventh of an idle agent's work.
func (m *Manager) withGroups(ctx context.Context) ([]types.UID, error) {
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

// RemoveAll removes every group of this instance: its parent and all below,
// or kubepods alone where the parent is the root group.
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
	m.topIsReady = false
	clear(m.burstable)
	clear(m.units.told)
	if err := m.removeLocked(ctx, top); err != nil {
		return fmt.Errorf("remove cgroup %s: %w", top, err)
	}
	return nil
}

// ensureTopLocked makes the groups that all pods share. Their limits are set
// once a process: somebody who changes them by hand after that meant it.
func (m *Manager) ensureTopLocked(ctx context.Context) error {
	if m.topIsReady {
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
			if err := m.weighLocked(ctx, group, cpuShares(m.cfg.NodeMilliCPU)); err != nil {
				return err
			}
		}
	}
	for _, group := range l.classes() {
		if err := m.makeLocked(ctx, group, nil); err != nil {
			return err
		}
	}
	if err := m.weighLocked(ctx, l.bestEffort, minShares); err != nil {
		return err
	}
	// The burstable group is weighed with the first burstable pod, not here:
	// after a restart it holds running pods that nobody has told us of yet.
	m.topIsReady = true
	return nil
}

// weighBurstableLocked gives the burstable pods together what they asked for,
// as the upstream kubelet does, so that a Guaranteed pod keeps its own share.
func (m *Manager) weighBurstableLocked(ctx context.Context) error {
	var sum int64
	for _, milli := range m.burstable {
		sum += milli
	}
	return m.weighLocked(ctx, m.layout.Load().burstable, cpuShares(sum))
}

// weighLocked sets a group's CPU weight, given as v1 shares.
func (m *Manager) weighLocked(ctx context.Context, group string, shares int64) error {
	if err := m.makeLocked(ctx, group, weightProperties(m.V2(), shares)); err != nil {
		return err
	}
	if err := m.tree.setShares(group, shares); err != nil {
		return fmt.Errorf("weigh cgroup %s: %w", group, err)
	}
	return nil
}

// makeLocked makes a group. With the systemd driver that is a slice with these
// properties, and a plain group in the hierarchies that systemd does not manage.
func (m *Manager) makeLocked(ctx context.Context, group string, p properties) error {
	if m.layout.Load().Systemd {
		if !m.tree.has(group) {
			delete(m.units.told, group) // somebody may have stopped it
		}
		if err := m.units.ensure(ctx, group, p); err != nil {
			return err
		}
	}
	if err := m.tree.make(group); err != nil {
		return fmt.Errorf("make cgroup %s: %w", group, err)
	}
	return nil
}

// removeLocked removes a group and those below it, unless it has processes.
func (m *Manager) removeLocked(ctx context.Context, group string) error {
	if m.layout.Load().Systemd && m.tree.has(group) {
		// Stopping a slice would end what runs in it.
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
	delete(m.units.told, group)
	return m.tree.remove(group)
}

// validUID refuses what would name another folder.
func validUID(uid types.UID) error {
	if uid == "" || strings.ContainsAny(string(uid), "/\x00") || strings.Contains(string(uid), "..") {
		return fmt.Errorf("pod UID %q cannot name a cgroup", uid)
	}
	return nil
}
