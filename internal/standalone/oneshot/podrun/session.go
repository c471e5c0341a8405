package podrun

import (
	"context"
	"errors"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// drainTimeout bounds the reading of logs after the containers have exited, in
// case the disk hangs.
const drainTimeout = 30 * time.Second

// A session connects the pods of one run to the user: their output, their events
// and standard input. Its methods must be called from one goroutine.
type session struct {
	cfg     Config
	plan    *plan
	console *console
	raw     *rawOutput // nil unless cfg.Raw

	pods     map[types.UID]*followedPod
	reported map[string]bool // progress messages that were already written
	stdin    stdinState

	events       chan *v1.Event // never closed
	outputFailed chan struct{}  // closed at the first output error

	outputErr struct {
		sync.Mutex
		error
	}
	followers sync.WaitGroup // the goroutines that copy logs
	workers   sync.WaitGroup // all other goroutines
}

// A followedPod is a pod whose logs and events are being followed.
type followedPod struct {
	logs       *logs
	stopEvents context.CancelFunc
}

func newSession(cfg Config, p *plan) *session {
	out := cfg.Stdout
	if cfg.Raw {
		out = cfg.Stderr
	}
	return &session{
		cfg:          cfg,
		plan:         p,
		console:      newConsole(out),
		pods:         map[types.UID]*followedPod{},
		reported:     map[string]bool{},
		stdin:        stdinState{failed: make(chan error, 1)},
		events:       make(chan *v1.Event),
		outputFailed: make(chan struct{}),
	}
}

// observe applies a pod's status, and starts to follow the pod if it is new. ctx
// must be the session's context.
func (s *session) observe(ctx context.Context, pod *v1.Pod) {
	p := s.pods[pod.UID]
	if p == nil {
		parallel := s.plan.job != nil && concurrency(&s.plan.job.Spec) > 1
		eventsCtx, cancel := context.WithCancel(ctx)
		p = &followedPod{logs: newLogs(s.cfg.LogDir, pod, s.console, parallel), stopEvents: cancel}
		s.pods[pod.UID] = p
		s.followers.Go(func() { s.failOutput(p.logs.run(ctx)) })
		s.workers.Go(func() { watchEvents(eventsCtx, s.cfg.Client, pod, s.events) })
	}
	p.logs.update(pod)
	if pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed {
		p.finish()
	}
	s.updateStdin(ctx, pod)
}

func (p *followedPod) finish() {
	p.logs.finish()
	p.stopEvents()
}

// report writes a progress message, unless it is empty or was written before.
func (s *session) report(message string) {
	if message != "" && !s.reported[message] {
		s.reported[message] = true
		s.cfg.Progress(message)
	}
}

// failOutput records the first error of the output, which drain returns. It may be
// called from any goroutine.
func (s *session) failOutput(err error) {
	s.outputErr.Lock()
	defer s.outputErr.Unlock()
	if err != nil && s.outputErr.error == nil {
		s.outputErr.error = err
		close(s.outputFailed)
	}
}

// drain waits until all output is written, and returns its first error. No
// container may be running.
func (s *session) drain(ctx context.Context) error {
	for _, p := range s.pods {
		p.finish()
	}
	done := make(chan struct{})
	s.workers.Go(func() {
		s.followers.Wait()
		close(done)
	})
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	select {
	case <-done:
	case <-ctx.Done():
		s.failOutput(failf(CodeFailed, "the logs of %s could not be read to their end within %v", s.plan.doc.Key, drainTimeout))
	}
	errRaw := s.raw.close()
	s.outputErr.Lock()
	defer s.outputErr.Unlock()
	return errors.Join(s.outputErr.error, errRaw)
}

// close waits for the session's goroutines. Their context must be done.
func (s *session) close() error {
	err := s.raw.close()
	s.followers.Wait()
	s.workers.Wait()
	return err
}
