// Package cpumanager implements upstream's static CPU manager policy, without its options.
//
// A container of a Guaranteed pod that requests whole CPUs gets them exclusively. All other
// containers run on the shared pool: the CPUs that are left, which include the reserved ones. The
// package guarantees that:
//
//   - No CPU is assigned to two pods, or to two containers that run at the same time.
//   - A container retains its CPUs across restarts of itself, the kubelet and the host, for as long
//     as they are online and not reserved.
//   - The kubelet starts whatever the checkpoint contains, and with a full disk.
//   - A pod that has run is not rejected. If too few CPUs are free, it runs on the shared pool until
//     there are enough.
//
// The checkpoint is upstream's cpu_manager_state. It is written in the background, because whatever
// it lacks after a crash is recovered from the CPUs that the running containers have.
//
// Goroutines: Run reconciles the containers and writes the checkpoint, and starts no others. All
// methods are safe for concurrent use.
package cpumanager

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/cpuset"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// A Container is a running container.
type Container struct {
	Pod      types.UID
	Name, ID string
	CPUs     string // as the runtime last reported them; empty if the container is not pinned
}

// Config configures a Manager. All fields are required. Allowed, Users, Running and Changed must
// neither block nor call the Manager.
type Config struct {
	Policy Policy
	Dir    string // the kubelet's root directory
	Sys    fs.FS  // the root of sysfs

	// Allowed returns the CPUs that the cgroup of all pods may use, or none if they are unknown.
	Allowed func() cpuset.CPUSet
	// Users returns the pods that may be using CPUs, and whether that set is complete.
	Users func() (pods sets.Set[types.UID], known bool)
	// Running returns the running containers, and whether that list is current.
	Running func() (containers []Container, known bool)
	// Pin moves a running container to the given CPUs.
	Pin func(ctx context.Context, containerID, cpus string) error
	// Changed is called when a pod gains or loses its exclusive CPUs after its admission, which
	// changes its CFS quota.
	Changed func(types.UID)

	Metrics prometheus.Registerer // for upstream's kubelet_cpu_manager_* metrics
	Log     *slog.Logger
}

// A Manager assigns CPUs to containers. Unless the policy is static it assigns none, and only
// unpins the containers that an earlier static policy has left.
type Manager struct {
	cfg     Config
	metrics *metrics
	work    notify.Signal
	unpin   bool // the policy was static and no longer is

	// Only Run uses these.
	pinned map[string]string // the CPUs set by this process, by container ID
	saved  []byte            // the checkpoint's content

	mu struct {
		sync.Mutex
		topology topology
		reserved cpuset.CPUSet
		assigned map[types.UID]assignment // includes the checkpoint's pods that are not in pods yet
		pods     map[types.UID]*podState
		// unpublished contains the admitted pods that Config.Users may not list yet; see PodsPublished.
		unpublished sets.Set[types.UID]
		adopted     bool  // adoptLocked has seen every container that ran at startup
		err         error // the result of the last reconciliation
	}
}

// A podState is a pod that requests exclusive CPUs and has been admitted.
type podState struct {
	pod      *v1.Pod
	requests []request
	err      error // why the pod runs on the shared pool; nil if it has its CPUs
}

// New returns a Manager with the assignments of the checkpoint that are still valid. It writes
// nothing.
func New(cfg Config) (*Manager, error) {
	if err := cfg.Policy.CheckHost(cfg.Sys); err != nil {
		return nil, err
	}
	cfg.Policy.Period = cmp.Or(cfg.Policy.Period, 10*time.Second)
	m := &Manager{cfg: cfg, work: notify.NewSignal()}
	policy, assigned := m.load()
	if !cfg.Policy.Static {
		m.unpin = policy != policyNone
		return m, nil
	}
	m.metrics = newMetrics(cfg.Metrics)
	m.mu.pods = map[types.UID]*podState{}
	m.mu.assigned = map[types.UID]assignment{}
	m.mu.unpublished = sets.New[types.UID]()
	if err := m.refreshTopology(); err != nil {
		return nil, err
	}
	for _, uid := range slices.Sorted(maps.Keys(assigned)) {
		m.setLocked(uid, assigned[uid].within(m.freeLocked()))
	}
	return m, nil
}

func (m *Manager) checkpointPath() string { return filepath.Join(m.cfg.Dir, checkpointFile) }

// load reads the checkpoint. The policy is empty if the file is unusable.
func (m *Manager) load() (policy string, assigned map[types.UID]assignment) {
	file, err := os.ReadFile(m.checkpointPath())
	if errors.Is(err, fs.ErrNotExist) {
		return policyNone, nil
	}
	if err == nil {
		m.saved = file
		policy, assigned, err = decodeCheckpoint(file)
	}
	if err != nil {
		m.cfg.Log.Warn("cannot read the CPU checkpoint; using the CPUs of the running containers", "file", m.checkpointPath(), "err", err)
	}
	return policy, assigned
}

// Admit assigns exclusive CPUs to a pod that qualifies. others are the other pods that use
// resources. It fails if too few CPUs are free for a new pod. Call PodsPublished afterwards.
func (m *Manager) Admit(pod *v1.Pod, others []*v1.Pod) error {
	if !m.cfg.Policy.Static || len(requestsOf(pod)) == 0 {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.unpublished.Insert(pod.UID)
	if m.mu.pods[pod.UID] != nil {
		return nil // a resize, which CheckResize has allowed
	}

	_, allPodsKnown := m.cfg.Users()
	if allPodsKnown {
		// Release the CPUs of removed pods now, because the scheduler no longer counts those pods. They
		// finish terminating on the shared pool.
		active := sets.New(pod.UID)
		for _, other := range others {
			active.Insert(other.UID)
		}
		m.retainLocked(active)
	} else {
		// Pods that are already running skip admission, and come first.
		for _, other := range others {
			m.trackLocked(other)
		}
	}

	m.trackLocked(pod)
	// Reject the pod only once all pods are known. Until then, the CPUs that it lacks may be assigned to
	// pods that no longer exist.
	isNew := len(pod.Status.ContainerStatuses) == 0
	if err := m.mu.pods[pod.UID].err; err != nil && allPodsKnown && isNew {
		delete(m.mu.pods, pod.UID)
		return err
	}
	return nil
}

// PodsPublished reports that Users lists the pods admitted so far. It must not be called
// concurrently with Admit.
func (m *Manager) PodsPublished() {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.mu.unpublished)
	m.work.Notify()
}

// CheckResize returns an error if a resize would change a container's number of exclusive CPUs.
func (m *Manager) CheckResize(desired, allocated *v1.Pod) error {
	if m.cfg.Policy.Static && !slices.Equal(requestsOf(desired), requestsOf(allocated)) {
		return errors.New(`the CPU manager policy "static" cannot change the number of a container's exclusive CPUs`)
	}
	return nil
}

// CPUSets returns the CPUs of a pod's containers. A pod that has skipped admission, because it was
// running or has preempted others, gets its assignment here.
func (m *Manager) CPUSets(pod *v1.Pod) criconfig.CPUSets {
	if !m.cfg.Policy.Static {
		return criconfig.CPUSets{}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.trackLocked(pod)
	return criconfig.CPUSets{Exclusive: m.mu.assigned[pod.UID], Shared: m.sharedLocked()}
}

// Exclusive returns the exclusive CPUs of a container.
func (m *Manager) Exclusive(uid types.UID, container string) cpuset.CPUSet {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.assigned[uid][container]
}

// Allocatable returns the CPUs that can be exclusive, whether or not they are assigned.
func (m *Manager) Allocatable() cpuset.CPUSet {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.topology.cpus.Difference(m.mu.reserved)
}

// trackLocked assigns CPUs to a pod that is seen for the first time.
func (m *Manager) trackLocked(pod *v1.Pod) {
	if m.mu.pods[pod.UID] != nil {
		return
	}
	if !m.mu.adopted {
		m.adoptLocked(m.cfg.Running())
	}
	s := &podState{pod: pod, requests: requestsOf(pod)}
	if len(s.requests) == 0 {
		delete(m.mu.assigned, pod.UID) // restored, but the pod does not qualify
		return
	}
	m.mu.pods[pod.UID] = s
	m.metrics.requests.Add(float64(len(s.requests)))
	m.assignLocked(s)
	if s.err != nil {
		m.metrics.errors.Inc()
	}
	m.work.Notify()
}

// assignLocked gives a pod all of its CPUs or none. It prefers those of the pod's last assignment.
func (m *Manager) assignLocked(s *podState) {
	previous := m.mu.assigned[s.pod.UID]
	var containers assignment
	available := m.freeLocked().Union(previous.cpus())
	containers, s.err = m.mu.topology.assign(s.requests, available, previous)
	m.setLocked(s.pod.UID, containers)
}

// adoptLocked corrects the checkpoint's assignments by the CPUs on which containers are found
// running at startup. complete means that running lists all of them. A container on the shared pool is
// skipped, because its CPUs include the reserved ones.
func (m *Manager) adoptLocked(running []Container, complete bool) {
	if m.mu.adopted {
		return
	}
	m.mu.adopted = complete
	unclaimed := m.mu.topology.cpus.Difference(m.mu.reserved)
	for uid := range m.mu.pods {
		unclaimed = unclaimed.Difference(m.mu.assigned[uid].cpus())
	}

	for _, c := range running {
		cpus, err := cpuset.Parse(c.CPUs)
		if err != nil || cpus.IsEmpty() {
			continue // the container is not pinned
		}
		alreadyTracked := m.mu.pods[c.Pod] != nil
		if alreadyTracked || !cpus.IsSubsetOf(unclaimed) {
			continue
		}
		// The container is using these CPUs, so no other pod retains them.
		for uid, containers := range m.mu.assigned {
			if uid != c.Pod {
				m.setLocked(uid, containers.within(m.mu.topology.cpus.Difference(cpus)))
			}
		}
		containers := assignment{}
		maps.Copy(containers, m.mu.assigned[c.Pod])
		containers[c.Name] = cpus
		m.setLocked(c.Pod, containers)
	}
}

// setLocked stores a pod's assignment, or removes it if it is empty.
func (m *Manager) setLocked(uid types.UID, containers assignment) {
	if len(containers) == 0 {
		delete(m.mu.assigned, uid)
		return
	}
	m.mu.assigned[uid] = containers
}

// retainLocked releases the CPUs of all pods but the given ones.
func (m *Manager) retainLocked(pods sets.Set[types.UID]) {
	maps.DeleteFunc(m.mu.assigned, func(uid types.UID, _ assignment) bool { return !pods.Has(uid) })
	maps.DeleteFunc(m.mu.pods, func(uid types.UID, _ *podState) bool { return !pods.Has(uid) })
}

// sharedLocked returns the CPUs that are assigned to no pod.
func (m *Manager) sharedLocked() cpuset.CPUSet {
	shared := m.mu.topology.cpus
	for _, containers := range m.mu.assigned {
		shared = shared.Difference(containers.cpus())
	}
	return shared
}

// freeLocked returns the CPUs that can be assigned.
func (m *Manager) freeLocked() cpuset.CPUSet { return m.sharedLocked().Difference(m.mu.reserved) }

// usableCPUs returns the online CPUs that pods may use. With cgroup v1, a CPU that comes back
// online does not return to the cgroup of all pods.
func (m *Manager) usableCPUs() (cpuset.CPUSet, error) {
	online, err := onlineCPUs(m.cfg.Sys)
	if err != nil {
		return online, err
	}
	if allowed := online.Intersection(m.cfg.Allowed()); !allowed.IsEmpty() {
		return allowed, nil
	}
	return online, nil
}
