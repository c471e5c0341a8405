// Package podlogs reads the logs of a changing set of pods as one stream of lines.
//
// Read starts one goroutine for each container that it follows, and waits for them.
package podlogs

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// pollInterval is how often Read checks for new pods, new runs and broken streams. A run is one execution
// of a container, from a start or restart until its exit.
const pollInterval = 2 * time.Second

// A Line is one line of a container's output.
type Line struct {
	Pod, Container string
	Time           time.Time
	Text           string
}

// Config selects the logs to read. Client, Pods, MaxLine, Emit and Warn are required.
type Config struct {
	Client corev1.PodsGetter
	// Pods returns the current pods. final means that there will be no further pod or run.
	Pods func(context.Context) (pods []*v1.Pod, final bool, err error)

	Container string // empty for all
	// Previous selects the run before the current run. It cannot be combined with Follow.
	Previous bool
	// Follow continues across restarts, rollouts and outages, until the pods are final.
	Follow bool
	// Tail is the number of earlier lines to read of each container that exists at the start; nil means all.
	Tail *int64
	// Since skips the lines up to this time.
	Since time.Time
	// MaxLine is the length in bytes at which a line is cut.
	MaxLine int

	// Emit receives each line, and an error from it ends Read. Warn receives the errors that do not end Read.
	// Recovered is called when those errors have ended. The calls of all three do not overlap.
	Emit      func(Line) error
	Warn      func(error)
	Recovered func()
}

// A reader is the state of one Read.
type reader struct {
	cfg  Config
	stop context.CancelCauseFunc

	mu          sync.Mutex // guards the fields below and those of each source, and serializes the callbacks
	sources     map[sourceKey]*source
	lastWarning string
}

type sourceKey struct {
	pod       types.UID
	container string
}

// A source is the log of one container, across its runs.
type source struct {
	// last is the time of the last line that was read.
	last time.Time
	// tail limits the earlier lines of a request. It is nil once a request has succeeded.
	tail *int64
	// open is set while the log is being read.
	open bool
	// failing is set from a failed request until a successful one.
	failing bool
	// drained is the ID of an ended run that was read to its end.
	drained string
}

// Read emits the selected lines in order of time, or with Follow in order for each container. It returns nil when ctx is done.
func Read(ctx context.Context, cfg Config) error {
	var streams sync.WaitGroup
	defer streams.Wait()
	running, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	r := &reader{cfg: cfg, stop: stop, sources: map[sourceKey]*source{}}

	tail := cfg.Tail
	for first := true; ; first = false {
		pods, final, err := cfg.Pods(running)
		switch {
		case err != nil && first:
			return err
		case err != nil:
			r.warn(running, err)
		case cfg.Follow:
			for _, log := range r.pendingLogs(running, pods, tail) {
				streams.Go(func() { r.emit(running, log) })
			}
			r.reportRecovery()
		default:
			r.emit(running, merge(r.pendingLogs(running, pods, tail)))
		}
		tail = nil // A container that appears later is read from its first line.

		hasEnded := err == nil && final
		if !cfg.Follow || hasEnded {
			streams.Wait()
			break
		}
		if !retry.Sleep(running, pollInterval) {
			break
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return context.Cause(running)
}

// pendingLogs acquires each log that may have new lines and is not being read. Iterating over a log reads and
// releases it.
func (r *reader) pendingLogs(ctx context.Context, pods []*v1.Pod, tail *int64) (logs []iter.Seq[Line]) {
	current := map[sourceKey]bool{}
	for _, pod := range pods {
		for _, status := range workloads.ContainerStatuses(pod) {
			key := sourceKey{pod.UID, status.Name}
			current[key] = true
			run, ended := runOf(status, r.cfg.Previous)
			isSelected := r.cfg.Container == "" || r.cfg.Container == status.Name
			if run == "" || !isSelected {
				continue
			}
			if s := r.acquire(key, run, tail); s != nil {
				logs = append(logs, func(yield func(Line) bool) {
					err := r.stream(ctx, pod, status, s, yield)
					r.release(s, run, ended, err)
					r.warn(ctx, err)
				})
			}
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.sources, func(key sourceKey, s *source) bool { return !current[key] && !s.open })
	return logs
}

// runOf returns the ID of the run whose log a request gets, or "" if there is none.
func runOf(s *v1.ContainerStatus, previous bool) (id string, ended bool) {
	last := s.LastTerminationState.Terminated
	switch {
	case !previous && s.State.Waiting == nil:
		return s.ContainerID, s.State.Running == nil
	case last != nil:
		return last.ContainerID, true
	default:
		return "", false
	}
}

// acquire marks a source as being read. It returns nil if the source is being read already, or if
// the run was read to its end.
func (r *reader) acquire(key sourceKey, run string, tail *int64) *source {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.sources[key]
	if s == nil {
		s = &source{last: r.cfg.Since, tail: tail}
		r.sources[key] = s
	}
	if s.open || s.drained == run {
		return nil
	}
	s.open = true
	return s
}

func (r *reader) release(s *source, run string, ended bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.open = false
	s.failing = err != nil
	if ended && err == nil {
		s.drained = run
	}
}

// stream yields the lines of a container that follow the source's last line. Only the caller that has
// acquired the source touches the fields last and tail.
func (r *reader) stream(ctx context.Context, pod *v1.Pod, status *v1.ContainerStatus, s *source, yield func(Line) bool) error {
	options := &v1.PodLogOptions{
		Container:  status.Name,
		Follow:     r.cfg.Follow,
		Previous:   r.cfg.Previous,
		Timestamps: true,
		TailLines:  s.tail,
	}
	seen := s.last
	if !seen.IsZero() {
		options.SinceTime = new(metav1.NewTime(seen))
	}
	opened := time.Now()
	log, err := r.cfg.Client.Pods(pod.Namespace).GetLogs(pod.Name, options).Stream(ctx)
	if err != nil {
		return fmt.Errorf("read the log of %s/%s: %w", pod.Name, status.Name, err)
	}
	defer log.Close()
	r.mu.Lock()
	s.failing = false
	r.mu.Unlock()
	if s.tail != nil && *s.tail == 0 {
		s.last = opened // a later request must not return what this one skips
	}
	s.tail = nil
	for text := range Lines(log, r.cfg.MaxLine) {
		stamp, rest, _ := strings.Cut(text, " ")
		at, err := time.Parse(time.RFC3339Nano, stamp)
		// A line without a timestamp is an error message of the kubelet.
		if err != nil {
			return fmt.Errorf("read the log of %s/%s: %s", pod.Name, status.Name, text)
		}
		// SinceTime has whole seconds, so the response may repeat lines that were emitted before.
		if at.After(seen) {
			s.last = at
			if !yield(Line{pod.Name, status.Name, at, rest}) {
				break
			}
		}
	}
	return nil
}

func (r *reader) emit(ctx context.Context, log iter.Seq[Line]) {
	for line := range log {
		r.mu.Lock()
		if ctx.Err() == nil {
			if err := r.cfg.Emit(line); err != nil {
				r.stop(err) // This also cancels the requests, which ends the log.
			}
		}
		r.mu.Unlock()
	}
}

// reportRecovery calls Recovered if each log that has caused a warning is readable again, or is gone with its pod.
func (r *reader) reportRecovery() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.sources {
		if s.failing {
			return
		}
	}
	if r.lastWarning != "" && r.cfg.Recovered != nil {
		r.lastWarning = ""
		r.cfg.Recovered()
	}
}

// warn reports an error, unless it repeats the previous one.
func (r *reader) warn(ctx context.Context, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil && ctx.Err() == nil && err.Error() != r.lastWarning {
		r.lastWarning = err.Error()
		r.cfg.Warn(err)
	}
}

// Lines yields the lines of r, cut to limit bytes, until any error.
func Lines(r io.Reader, limit int) iter.Seq[string] {
	return func(yield func(string) bool) {
		lines := bufio.NewReaderSize(r, limit)
		for continued := false; ; {
			line, more, err := lines.ReadLine()
			if err != nil {
				return
			}
			text := string(line)
			if more {
				text += "…"
			}
			if !continued && !yield(text) {
				return
			}
			continued = more
		}
	}
}
