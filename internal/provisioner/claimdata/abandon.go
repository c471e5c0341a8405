package claimdata

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// errAbandoned is matched by the error for a read whose file server has stopped responding.
var errAbandoned = errors.New("the read was abandoned")

// whileResponding runs read, and abandons it if a file server of the volumes does not respond, and read makes no
// progress, for serverTimeout. Its freeze has then ended. Cancellation abandons nothing, so that read can clean up.
//
// An abandoned read may resume at any time. It must therefore use only its arguments, which are copies: its
// changes to them take effect only if it returns in time.
func whileResponding[T any](ctx context.Context, s *Session, volumes []*Volume, read func(context.Context, *Session, []*Volume) (T, error)) (T, error) {
	var shares []*mountinfo.Info
	for _, v := range volumes {
		shares = append(shares, s.Disks.Shares(s.confine(v.Path))...)
	}
	if len(shares) == 0 {
		return read(ctx, s, volumes)
	}

	responding, abandon := context.WithCancelCause(context.WithoutCancel(ctx))
	defer abandon(nil)
	go func() { abandon(s.Disks.AwaitHang(responding, shares, s.activity.Load)) }()

	progress := &fencedProgress{to: s.progress}
	defer progress.close()
	agent := &fencedAgent{Agent: s.agent, abandoned: responding.Done()}
	defer agent.close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	own := *s
	own.progress = progress
	own.volumes = cloneVolumes(s.volumes)
	own.attached = slices.Clone(s.attached)
	own.frozen = maps.Clone(s.frozen)
	if s.agent != nil {
		own.agent = agent
	}
	copies := cloneVolumes(volumes)

	result, err := fscall.Await(responding, func() (T, error) { return read(ctx, &own, copies) })
	if errHang := context.Cause(responding); errHang != nil {
		var none T
		return none, fmt.Errorf("%w: %w", errAbandoned, errHang)
	}
	s.attached = own.attached
	for i, v := range volumes {
		*v = *copies[i]
	}
	return result, err
}

func cloneVolumes(volumes []*Volume) (clones []*Volume) {
	for _, v := range volumes {
		clone := *v
		clone.Uncovered = slices.Clone(v.Uncovered)
		clones = append(clones, &clone)
	}
	return clones
}

// A fence keeps an abandoned read away from something that its caller goes on using.
type fence struct {
	mu     sync.Mutex // guards closed, and is locked during each call
	closed bool
}

// do runs call, unless the fence is closed.
func (f *fence) do(call func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.closed {
		call()
	}
}

// close waits for the call that is in progress.
func (f *fence) close() { f.do(func() { f.closed = true }) }

type fencedProgress struct {
	fence
	to Progress
}

func (p *fencedProgress) Step(text string) { p.do(func() { p.to.Step(text) }) }

func (p *fencedProgress) Detail(text string) { p.do(func() { p.to.Detail(text) }) }

func (p *fencedProgress) Begin(claim string, total int64) { p.do(func() { p.to.Begin(claim, total) }) }

func (p *fencedProgress) Add(bytes int64) { p.do(func() { p.to.Add(bytes) }) }

type fencedWriter struct {
	*fence
	to io.Writer
}

func (w fencedWriter) Write(p []byte) (n int, err error) {
	err = errAbandoned
	w.do(func() { n, err = w.to.Write(p) })
	return n, err
}

// A fencedAgent ends the freeze of a read that is abandoned, and thus releases the locks that come with a freeze.
// Its freezes must not be nested.
type fencedAgent struct {
	Agent
	fence
	abandoned <-chan struct{}
}

func (a *fencedAgent) Freeze(ctx context.Context, r FreezeRequest, use func(context.Context, []string) error) error {
	// Only the freeze ends early. The read must not go on to its cleanup while use runs.
	var running sync.WaitGroup
	defer running.Wait()
	useUntilAbandoned := func(ctx context.Context, frozen []string) error {
		done := make(chan error, 1)
		running.Go(func() { done <- use(ctx, frozen) })
		select {
		case err := <-done:
			return err
		case <-a.abandoned:
			return errAbandoned
		}
	}

	err := errAbandoned
	a.do(func() { err = a.Agent.Freeze(ctx, r, useUntilAbandoned) })
	return err
}
