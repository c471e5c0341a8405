package portregistry

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const (
	// apiTimeout bounds the API requests of one decision. Without a response, a port stays with its holder.
	apiTimeout = 2 * time.Second
	// restartTime is how long an edit waits for a process that has stopped listening on its port.
	restartTime = time.Minute
	// stateVersion is the format of Config.File.
	stateVersion = 1
)

type state struct {
	Version int    `json:"version"`
	Holds   []Hold `json:"holds"`
}

// Config configures a Registry. All fields but StaticPods are required.
type Config struct {
	// File stores the holds. It is not created until a port is held.
	File   string
	Client kubernetes.Interface
	// StaticPods returns the kubelet's static pods, if they are known yet. Default: their mirror pods stand for them.
	StaticPods func() (pods []*v1.Pod, known bool)
	Log        *slog.Logger
}

// A Registry has the holders of the host's ports.
type Registry struct {
	cfg     Config
	unsaved notify.Signal
	// adopted is set once the pods that ran before this process have their holds.
	adopted atomic.Bool

	mu    sync.Mutex // guards the fields below
	holds []Hold     // replaced, never modified
	// observations last until their requests are granted. The proxy sees the Service of a held edit only once the
	// process has gone, and the Service must still borrow the port.
	observations []observation
	// reservations is nil until Reserve has been called.
	reservations *[]hostport.Reservation
	subscribers  []notify.Signal
}

// New returns a Registry with the saved holds. Without Run, it changes neither the file nor the API.
func New(cfg Config) *Registry {
	saved, err := statefile.Load[state](cfg.File, stateVersion)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		cfg.Log.Warn("cannot read the holders of host ports; assigning the ports again", "err", err)
	}
	unsaved := notify.NewSignal()
	return &Registry{cfg: cfg, unsaved: unsaved, holds: saved.Holds, subscribers: []notify.Signal{unsaved}}
}

// Subscribe notifies a signal after each change of the holds.
func (r *Registry) Subscribe(changed notify.Signal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.subscribers = append(r.subscribers, changed)
}

// Run saves the holds after each change, until ctx is done. No decision waits for a write, because the node
// must start on a full disk. The API must be serving.
func (r *Registry) Run(ctx context.Context) error {
	r.adopt(ctx)
	r.releaseStale(ctx, r.snapshot())

	for failures := 0; ctx.Err() == nil || len(r.unsaved) > 0; {
		select {
		case <-r.unsaved:
		case <-ctx.Done():
			continue
		}
		err := statefile.SaveIndented(r.cfg.File, state{Version: stateVersion, Holds: r.snapshot()}, 0o600)
		if err == nil {
			failures = 0
			continue
		}

		failures++
		delay := retry.Backoff(failures, time.Second, time.Minute)
		r.cfg.Log.Warn("cannot save the holders of host ports", "err", err, "backoff", delay)
		if !retry.Sleep(ctx, delay) {
			break
		}
		r.unsaved.Notify()
	}
	return nil
}

func (r *Registry) snapshot() []Hold {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.holds
}

// Update replaces the holds with the result of decide, as one atomic step. decide may modify its argument, and
// must not block.
func (r *Registry) Update(decide func([]Hold) []Hold) {
	r.mu.Lock()
	defer r.mu.Unlock()
	holds := decide(slices.Clone(r.holds))
	for i, h := range holds {
		isAfterProcess := slices.ContainsFunc(r.observations, func(s observation) bool { return h.Concerns(s.Request) })
		holds[i].Borrowed = h.Borrowed || (isAfterProcess && h.IsService())
	}
	r.observations = slices.DeleteFunc(r.observations, func(s observation) bool {
		return slices.ContainsFunc(holds, func(h Hold) bool { return h.Concerns(s.Request) })
	})
	r.setLocked(holds)
}

func (r *Registry) setLocked(holds []Hold) {
	if r.reservations != nil {
		holds = reserve(holds, *r.reservations)
	}
	if slices.EqualFunc(holds, r.holds, Hold.equal) {
		return
	}
	r.holds = holds
	for _, s := range r.subscribers {
		s.Notify()
	}
}

// Reserve sets the requests of all applications. A port that an application holds then stays with it for as long
// as one of its objects requests the port. A reservation acquires no port.
func (r *Registry) Reserve(reservations []hostport.Reservation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reservations = &reservations
	r.setLocked(r.holds)
}

// Refresh releases the ports among requests that their holders no longer request. It does not query the API for
// requests that have been granted, and returns within two seconds.
func (r *Registry) Refresh(ctx context.Context, requests []hostport.Request) {
	waiting := ungranted(r.snapshot(), requests)
	if len(waiting) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	r.adopt(ctx)
	r.releaseStale(ctx, contested(r.snapshot(), waiting))
}

// Conflicts returns why some of the requests would not be granted now. It grants none.
func (r *Registry) Conflicts(ctx context.Context, requests []hostport.Request) ([]hostport.Conflict, error) {
	r.Refresh(ctx, requests)
	holds := r.snapshot()
	listeners, err := listenerConflicts(holds, requests)
	if err != nil {
		return nil, err
	}
	return slices.Concat(conflicts(holds, requests), listeners, r.noteListeners(requests, listeners)), nil
}

// An observation is the last time that an edit met a process on its port.
type observation struct {
	hostport.Conflict
	at time.Time
}

// noteListeners remembers the edits that wait for a process. It returns the conflicts of requests with
// the processes that have just stopped listening, and may only be restarting.
func (r *Registry) noteListeners(requests []hostport.Request, listeners []hostport.Conflict) (recent []hostport.Conflict) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, request := range requests {
		if _, isHolder := find(r.holds, request); isHolder {
			continue
		}
		own := Hold{Request: request}
		last := slices.IndexFunc(r.observations, func(s observation) bool { return own.Concerns(s.Request) })
		now := slices.IndexFunc(listeners, func(c hostport.Conflict) bool { return own.Concerns(c.Request) })
		switch {
		case now >= 0 && last >= 0:
			r.observations[last] = observation{listeners[now], time.Now()}
		case now >= 0:
			r.observations = append(r.observations, observation{listeners[now], time.Now()})
		case last >= 0 && time.Since(r.observations[last].at) < restartTime:
			conflict := r.observations[last].Conflict
			conflict.Closed = true
			recent = append(recent, conflict)
		}
	}
	return recent
}

// Admit grants a pod all of its host ports, or returns a [hostport.Conflict] and grants none. It returns at once
// for a pod without host ports.
func (r *Registry) Admit(ctx context.Context, pod *v1.Pod) error {
	requests := requestsOf(pod)
	if len(requests) == 0 {
		return nil
	}
	r.Refresh(ctx, requests)
	listeners, err := listenerConflicts(r.snapshot(), requests)
	if err != nil {
		// A rejection would fail the pod, which may have run before a reboot.
		r.cfg.Log.Warn("cannot compare the host ports of a pod with those of processes", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if found := append(conflicts(r.holds, requests), listeners...); len(found) > 0 {
		return found[0]
	}
	r.setLocked(grant(slices.Clone(r.holds), requests))
	return nil
}
