package cpumanager

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/cpuset"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// Run reconciles after each change and once per period, until ctx is done. Without the static
// policy it is idle as soon as no container is pinned.
func (m *Manager) Run(ctx context.Context) error {
	switch {
	case m.cfg.Policy.Static:
		m.repeat(ctx, m.reconcile)
		// The next kubelet may be upstream's, which relies on the checkpoint alone.
		m.report(m.save())
	case m.unpin:
		m.repeat(ctx, m.unpinAll)
	}
	<-ctx.Done()
	return nil
}

// repeat calls step after each change and once per period, until step reports done or ctx is done.
func (m *Manager) repeat(ctx context.Context, step func(context.Context) (done bool, err error)) {
	ticker := notify.NewTicker(m.cfg.Policy.Period)
	defer ticker.Stop()
	for {
		done, err := step(ctx)
		if ctx.Err() != nil {
			return
		}
		m.report(err)
		if done {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-m.work:
		case <-ticker.C:
		}
	}
}

// report records the result of a reconciliation, and logs the first of consecutive failures.
func (m *Manager) report(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil && m.mu.err == nil {
		m.cfg.Log.Warn("cannot apply the CPU assignments", "err", err)
	}
	m.mu.err = err
}

// reconcile updates the assignments, applies them to the running containers and saves them. It is a
// step for repeat, and always returns false for done.
func (m *Manager) reconcile(ctx context.Context) (done bool, err error) {
	errTopology := m.refreshTopology()
	running, complete := m.cfg.Running()
	assigned, shared := m.rebalance(running, complete)
	errPin := m.pin(ctx, running, func(c Container) cpuset.CPUSet {
		return criconfig.CPUSets{Exclusive: assigned[c.Pod], Shared: shared}.Of(c.Name)
	})

	// The assignments are saved even if they could not be applied: the next kubelet needs them.
	errSave := m.save()
	return false, errors.Join(errTopology, errPin, errSave)
}

// refreshTopology follows CPUs that go offline or come online. A pod that loses a CPU is assigned
// others.
func (m *Manager) refreshTopology() error {
	cpus, err := m.usableCPUs()
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if cpus.Equals(m.mu.topology.cpus) {
		return nil
	}
	t, err := readTopology(m.cfg.Sys, cpus)
	if err != nil {
		return err
	}
	m.mu.topology = t
	m.mu.reserved = m.cfg.Policy.reserve(t)
	m.cfg.Log.Info("managing CPUs", "detail", fmt.Sprintf("usable %s, reserved %s", cpus, m.mu.reserved))
	for uid, containers := range m.mu.assigned {
		m.setLocked(uid, containers.within(cpus.Difference(m.mu.reserved)))
	}
	return nil
}

// rebalance releases the CPUs of the pods that have terminated, and assigns CPUs to the pods that
// lack some, oldest first. It returns the result.
func (m *Manager) rebalance(running []Container, complete bool) (assigned map[types.UID]assignment, shared cpuset.CPUSet) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.adoptLocked(running, complete)
	if users, known := m.cfg.Users(); known {
		m.retainLocked(users.Union(m.mu.unpublished))
	}
	for _, s := range m.podsLocked() {
		if len(m.mu.assigned[s.pod.UID]) == len(s.requests) {
			continue
		}
		wasExclusive := s.err == nil
		m.assignLocked(s)
		isExclusive := s.err == nil
		if isExclusive != wasExclusive {
			m.cfg.Changed(s.pod.UID)
		}
	}
	shared = m.sharedLocked()
	m.metrics.setPools(m.mu.topology, m.freeLocked(), m.mu.topology.cpus.Difference(shared))
	return maps.Clone(m.mu.assigned), shared
}

// podsLocked returns the pods that request exclusive CPUs, oldest first.
func (m *Manager) podsLocked() []*podState {
	return slices.SortedFunc(maps.Values(m.mu.pods), func(a, b *podState) int {
		return cmp.Or(a.pod.CreationTimestamp.Compare(b.pod.CreationTimestamp.Time), cmp.Compare(a.pod.UID, b.pod.UID))
	})
}

// pin moves the containers that are not on their desired CPUs.
func (m *Manager) pin(ctx context.Context, running []Container, desired func(Container) cpuset.CPUSet) error {
	var errs []error
	pinned := make(map[string]string, len(running))
	for _, c := range running {
		// The runtime's report is cached, and does not show an update by this process.
		current := cmp.Or(m.pinned[c.ID], c.CPUs)
		want := desired(c).String()
		if current != want {
			if err := m.cfg.Pin(ctx, c.ID, want); err != nil {
				errs = append(errs, err)
			} else {
				current = want
			}
		}
		pinned[c.ID] = current
	}
	m.pinned = pinned
	return errors.Join(errs...)
}

// save writes the checkpoint if it has changed.
func (m *Manager) save() error {
	m.mu.Lock()
	file, err := encodeCheckpoint(m.sharedLocked(), m.mu.assigned)
	m.mu.Unlock()
	if err != nil || bytes.Equal(file, m.saved) {
		return err
	}
	if err := atomicfile.Write(m.checkpointPath(), file, 0o600); err != nil {
		return err
	}
	m.saved = file
	return nil
}

// unpinAll gives all CPUs to the containers that are pinned, and then removes the checkpoint.
func (m *Manager) unpinAll(ctx context.Context) (done bool, err error) {
	running, known := m.cfg.Running()
	if !known {
		return false, nil
	}
	cpus, err := m.usableCPUs()
	if err != nil {
		return false, err
	}
	running = slices.DeleteFunc(running, func(c Container) bool { return c.CPUs == "" })
	if err := m.pin(ctx, running, func(Container) cpuset.CPUSet { return cpus }); err != nil {
		return false, err
	}
	if err := os.Remove(m.checkpointPath()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	m.cfg.Log.Info("unpinned the containers of the previous CPU manager policy", "count", len(running))
	return true, nil
}
