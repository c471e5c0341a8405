// Package podfiles measures the ephemeral storage that pods use outside their volumes, logs and
// writable layers: the files that the kubelet and the runtime mount into containers, such as
// /etc/hosts, the directories of an image's VOLUME instructions, and deleted files that are still
// open. Without it, a pod could fill the node's disk and stay within its limit.
//
// Goroutines: Run and Refresh start one goroutine per measurement, at most one per pod. They wait
// for it only briefly, because reading a process's files can block for as long as that process
// does. All methods are safe for concurrent use.
package podfiles

import (
	"context"
	"log/slog"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/walks"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

const (
	// period is the time between two measurements of a pod.
	period = time.Minute
	// checkInterval is how often Run checks for pods that are due.
	checkInterval = 10 * time.Second
	// maxWait is how long a caller waits for one measurement, which then continues in the background.
	maxWait = 5 * time.Second
	// idleFactor spaces out slow measurements. A pod is not measured again for idleFactor times the
	// duration of its last measurement, so a pod with millions of files costs at most a tenth of a CPU.
	idleFactor = 10
)

// statuses provides the last runtime status of a pod.
type statuses interface {
	Get(uid types.UID) (*observed.Status, error)
}

// runtime is the container runtime. Calls return when their context is done.
type runtime interface {
	ContainerLayout(ctx context.Context, id string) (ephemeral.Layout, error)
}

// Config configures a Meter. All fields are required.
type Config struct {
	Dir      string           // the kubelet's root directory
	Pods     func() []*v1.Pod // the desired pods; must not block
	Statuses statuses
	Runtime  runtime
	Walks    *walks.Scheduler
	// Processes returns the PIDs of a container.
	Processes func(pod *v1.Pod, containerID string) ([]int, error)
	Log       *slog.Logger
}

// A Meter measures the pods of one node.
type Meter struct {
	cfg Config

	mu struct {
		sync.Mutex
		pods map[types.UID]*entry
	}
}

// An entry is the state of one pod.
type entry struct {
	// Meter.mu guards these fields.
	usage    ephemeral.Usage
	started  time.Time     // when the last measurement started
	took     time.Duration // duration of the last finished measurement
	inFlight chan struct{} // closed when the measurement finishes; nil if none is running
	cancel   context.CancelFunc

	// The running measurement owns these.
	scanner scanner
	failing bool
}

// New returns a Meter. Call Run to start it.
func New(cfg Config) *Meter {
	m := &Meter{cfg: cfg}
	m.mu.pods = map[types.UID]*entry{}
	return m
}

// Run measures each pod once a minute until ctx is done. It then cancels all measurements.
func (m *Meter) Run(ctx context.Context) error {
	defer m.retain(nil)
	ticker := notify.NewTicker(checkInterval)
	defer ticker.Stop()
	for {
		pods := m.cfg.Pods()
		m.retain(pods)
		m.refresh(ctx, period, pods)
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// Usage returns the last measurement of a pod, or the zero value. It does not block. The caller must
// not modify the result.
func (m *Meter) Usage(uid types.UID) ephemeral.Usage {
	m.mu.Lock()
	defer m.mu.Unlock()
	if e := m.mu.pods[uid]; e != nil {
		return e.usage
	}
	return ephemeral.Usage{}
}

// Refresh measures pods now, except those whose last measurement was slow and is recent (see
// idleFactor). Measurements that are still running when Refresh returns continue.
func (m *Meter) Refresh(ctx context.Context, pods ...*v1.Pod) { m.refresh(ctx, 0, pods) }

// refresh measures, one after the other, the pods whose last measurement started at least age ago.
func (m *Meter) refresh(ctx context.Context, age time.Duration, pods []*v1.Pod) {
	for _, pod := range pods {
		if ctx.Err() != nil {
			return
		}
		if done, started := m.start(ctx, age, pod); done != nil {
			select {
			case <-done:
			case <-time.After(maxWait - time.Since(started)):
			case <-ctx.Done():
			}
		}
	}
}

// start starts a measurement if one is due. It returns the channel and the start time of
// the running measurement. done is nil if no measurement is running.
func (m *Meter) start(ctx context.Context, age time.Duration, pod *v1.Pod) (done <-chan struct{}, started time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e := m.mu.pods[pod.UID]
	if e == nil {
		e = &entry{scanner: scanner{cfg: &m.cfg}}
		m.mu.pods[pod.UID] = e
	}

	due := time.Since(e.started) >= max(age, idleFactor*e.took)
	if e.inFlight == nil && due {
		measureCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		e.inFlight = make(chan struct{})
		e.started = time.Now()
		e.cancel = cancel
		go func() {
			defer cancel()
			m.measure(measureCtx, e, pod)
		}()
	}
	return e.inFlight, e.started
}

// measure measures a pod and publishes the result, which after an error is a lower bound.
func (m *Meter) measure(ctx context.Context, e *entry, pod *v1.Pod) {
	usage, work, err := e.scanner.scan(ctx, pod)
	newFailure := err != nil && !e.failing
	if newFailure && ctx.Err() == nil {
		m.cfg.Log.Warn("cannot measure all files of a pod", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
	e.failing = err != nil

	m.mu.Lock()
	defer m.mu.Unlock()
	close(e.inFlight)
	e.usage = usage
	e.took = work
	e.inFlight = nil
}

// retain forgets every pod that is not in pods, and cancels its measurement.
func (m *Meter) retain(pods []*v1.Pod) {
	desired := make(map[types.UID]bool, len(pods))
	for _, pod := range pods {
		desired[pod.UID] = true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for uid, e := range m.mu.pods {
		if !desired[uid] {
			e.cancel()
			delete(m.mu.pods, uid)
		}
	}
}
