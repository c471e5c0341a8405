package runtimehost

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/daemon"
)

const (
	// hungTimeout is how long a shim may be silent before it counts as hung: twice what containerd
	// allows.
	hungTimeout = 10 * time.Second
	// replaceTimeout is how long a shim must be silent before it is replaced on a running node, so
	// that a host that stalls for a moment restarts no pod.
	replaceTimeout = 30 * time.Second
	// failedCallMemory is how long a failed call counts as blocked. It outlasts the kubelet's backoff.
	failedCallMemory = 2 * time.Minute
)

// A hungShim is a bundled shim that does not respond. A shim is the process through which containerd
// supervises the containers of one or more pods.
type hungShim struct {
	pid   int
	tasks []task    // the tasks that have a process, which may be a zombie
	since time.Time // the start of the first scan that found the shim hung
}

// pods returns the sorted names of the shim's pods, as NAMESPACE/NAME.
func (s hungShim) pods() []string {
	var pods []string
	for _, t := range s.tasks {
		pods = append(pods, t.pod)
	}
	slices.Sort(pods)
	return slices.Compact(pods)
}

// A shimWatcher finds hung shims, and replaces them when they block other work. It waits until then
// because a replacement restarts all pods of the shim, which would otherwise continue to run.
type shimWatcher struct {
	cfg                         Config
	hungTimeout, replaceTimeout time.Duration

	// draining is set while the node stops. Every hung shim then blocks other work.
	draining atomic.Bool
	// killed is set once a shim has been killed.
	killed atomic.Bool

	mu struct {
		sync.Mutex
		// hung is the result of the last scan, by PID.
		hung map[int]hungShim
		// calls has the ID of each task for which a CRI call is in flight or has recently failed. The value
		// is the time of the failure, or zero while the call is in flight.
		calls map[string]time.Time
	}
}

func newShimWatcher(cfg Config) *shimWatcher {
	w := &shimWatcher{cfg: cfg, hungTimeout: hungTimeout, replaceTimeout: replaceTimeout}
	w.mu.calls = map[string]time.Time{}
	return w
}

// intercept is a [grpc.UnaryClientInterceptor] that records the calls that a hung shim would block.
func (w *shimWatcher) intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	var id string
	switch req := req.(type) {
	case *runtimeapi.StartContainerRequest:
		id = req.GetContainerId()
	case *runtimeapi.StopContainerRequest:
		id = req.GetContainerId()
	case *runtimeapi.CreateContainerRequest:
		id = req.GetPodSandboxId()
	case *runtimeapi.StopPodSandboxRequest:
		id = req.GetPodSandboxId()
	default:
		return invoke(ctx, method, req, reply, conn, opts...)
	}

	w.mu.Lock()
	w.mu.calls[id] = time.Time{}
	w.mu.Unlock()

	err := invoke(ctx, method, req, reply, conn, opts...)

	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.mu.calls[id] = time.Now()
	} else {
		delete(w.mu.calls, id)
	}
	return err
}

// run scans the shims once per period until ctx is done. It also removes the sockets of the shims that
// have exited.
func (w *shimWatcher) run(ctx context.Context, cri runtimeapi.RuntimeServiceClient, period time.Duration) {
	var replacements sync.WaitGroup
	defer replacements.Wait()
	var replacing sync.Map // the PIDs of the shims that are being replaced
	var sockets socketReaper
	if w.draining.Load() {
		period = min(period, time.Second)
	}
	for retry.Sleep(ctx, notify.UntilTick(period)) {
		hung, refused, err := w.scan(ctx)
		if ignoreCancel(ctx, err) != nil {
			w.cfg.Log.Warn("cannot check the shims; will retry", "err", err)
		}
		// A scan that has failed to list the sockets reports none, so it leads to no removal.
		err = sockets.scan(refused)
		if ignoreCancel(ctx, err) != nil {
			w.cfg.Log.Warn("cannot remove the socket of a shim that has exited; will retry", "err", err)
		}
		for _, shim := range hung {
			if !w.blocks(shim) {
				continue
			}
			if _, busy := replacing.LoadOrStore(shim.pid, true); !busy {
				replacements.Go(func() {
					defer replacing.Delete(shim.pid)
					w.replace(ctx, cri, shim)
				})
			}
		}
	}
}

// replaceAll replaces the shims that are hung now. A starting containerd would kill their containers
// without a signal, after waiting minutes for them.
func (w *shimWatcher) replaceAll(ctx context.Context, cri runtimeapi.RuntimeServiceClient) {
	hung, _, err := w.scan(ctx)
	if err := ignoreCancel(ctx, err); err != nil {
		w.cfg.Log.Warn("cannot check for hung shims", "err", err)
	}
	var replacements sync.WaitGroup
	for _, shim := range hung {
		replacements.Go(func() { w.replace(ctx, cri, shim) })
	}
	replacements.Wait()
}

// scan pings every shim. It returns the hung shims, and the sockets on which no shim listens.
func (w *shimWatcher) scan(ctx context.Context) (hung []hungShim, refused []string, err error) {
	began := time.Now()
	silent, refused, err := pingAll(ctx, w.cfg.shimSocketDir(), w.hungTimeout)
	if err != nil {
		return nil, nil, err
	}
	if len(silent) > 0 {
		hung, err = w.cfg.shimsAt(silent)
		if err != nil {
			return nil, refused, err
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	previous := w.mu.hung
	w.mu.hung = map[int]hungShim{}
	for i := range hung {
		shim := &hung[i]
		shim.since = previous[shim.pid].since
		if shim.since.IsZero() {
			shim.since = began
			w.cfg.Log.Warn("a shim is not responding", "pid", shim.pid, "pods", strings.Join(shim.pods(), " "))
		}
		w.mu.hung[shim.pid] = *shim
	}

	maps.DeleteFunc(w.mu.calls, func(_ string, failed time.Time) bool {
		return !failed.IsZero() && time.Since(failed) > failedCallMemory
	})
	return hung, refused, nil
}

// blocks reports whether a hung shim blocks other work, and is therefore due to be replaced. Either the
// kubelet waits for the shim, or a container has exited and cannot be restarted until the shim reports
// the exit.
func (w *shimWatcher) blocks(shim hungShim) bool {
	if w.draining.Load() {
		return true
	}
	if time.Since(shim.since) < w.replaceTimeout {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(shim.tasks, func(t task) bool {
		_, called := w.mu.calls[t.id]
		return called || isExiting(t.pid)
	})
}

// replace stops a shim's containers and kills the shim. containerd then reports them as exited, and
// the kubelet restarts their pods in another shim. If ctx is done first, the shim is left running.
func (w *shimWatcher) replace(ctx context.Context, cri runtimeapi.RuntimeServiceClient, shim hungShim) {
	pods := strings.Join(shim.pods(), ", ")
	w.cfg.Log.Warn("replacing a shim that is not responding; stopping its pods", "pid", shim.pid, "pods", pods)
	if w.draining.Load() {
		w.cfg.Progress("a shim is not responding; signalling the containers of " + pods + " directly")
	}

	p, err := daemon.Open(shim.pid)
	if err != nil {
		return // it has exited
	}
	defer p.Close()
	var stops sync.WaitGroup
	for _, t := range shim.tasks {
		// The sandbox's pause process is spared, because its exit would kill a shared PID namespace at once.
		if !t.sandbox {
			stops.Go(func() { t.stop(ctx, cri, shim.pid) })
		}
	}

	stops.Wait()
	if ctx.Err() != nil {
		return
	}

	w.killed.Store(true)
	if err := p.Kill(ctx); err != nil {
		w.cfg.Log.Warn("cannot kill a shim; will retry", "pid", shim.pid, "err", err)
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.mu.hung, shim.pid)
}

// ShimProblems returns a problem for each shim that does not respond.
func (h *Host) ShimProblems() []health.Problem {
	h.shims.mu.Lock()
	defer h.shims.mu.Unlock()
	var problems []health.Problem
	for _, pid := range slices.Sorted(maps.Keys(h.shims.mu.hung)) {
		shim := h.shims.mu.hung[pid]
		problems = append(problems, health.Problem{
			Code:     health.ShimHung,
			Severity: health.Error,
			Object:   health.Object{Kind: "Shim", Name: strconv.Itoa(pid)},
			Message:  "the shim does not respond, so the containers of these pods cannot be stopped, restarted or entered: " + strings.Join(shim.pods(), ", "),
			Hint: shellword.Remedyf("the shim is replaced once it blocks a restart or a deletion, which restarts all these pods; %q does so now, without a grace period",
				shellword.Command("kill -9", strconv.Itoa(pid))),
			Since: shim.since,
		})
	}
	return problems
}

// shimsAt returns the bundled shims that listen on the given sockets and have tasks. Other shims are
// left out, because they need not understand a ping.
func (c Config) shimsAt(sockets []string) ([]hungShim, error) {
	tasks, err := c.tasks()
	byShim := map[int][]task{}
	for _, t := range tasks {
		if slices.Contains(sockets, c.shimSocket(t.id)) {
			pid := c.shimPID(t.id)
			byShim[pid] = append(byShim[pid], t)
		}
	}

	var shims []hungShim
	isOwnShim := func(argv []string) bool {
		return filepath.Base(argv[0]) == bundledShim && hasFlag(argv, "-address", c.socket())
	}
	for pid, tasks := range byShim {
		if processMatches(pid, isOwnShim) {
			shims = append(shims, hungShim{pid: pid, tasks: tasks})
		}
	}
	return shims, err
}
