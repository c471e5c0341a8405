package crifake

import (
	"context"
	"path"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A Fault is injected into the calls of one operation. The first matching fault applies.
type Fault struct {
	Op    string             // such as "CreateContainer"; required
	Match func(req any) bool // selects requests, such as a *runtimeapi.CreateContainerRequest; nil matches all
	Times int                // number of calls affected; 0 means all
	Delay time.Duration      // added before the call succeeds or fails
	Hang  bool               // block until the caller cancels or the fault is removed
	Err   error              // returned to the caller; a non-status error gets the code Unknown
	// Lost, if set, receives the work of a call that fails with Err. It may do that work at once or later.
	Lost func(work func())
}

// faults contains the active faults and the call history.
type faults struct {
	mu      sync.Mutex // guards the fields below
	active  []*Fault
	calls   []string
	changed chan struct{} // closed and replaced when a fault is removed
}

// Inject activates a fault. The returned function removes it, which unblocks any calls that it
// hangs.
func (f *Fake) Inject(fault Fault) (remove func()) {
	f.faults.mu.Lock()
	defer f.faults.mu.Unlock()
	added := &fault
	f.faults.active = append(f.faults.active, added)
	return func() { f.faults.remove(func(other *Fault) bool { return other == added }) }
}

// Fail makes every call of an operation fail with err until Clear.
func (f *Fake) Fail(op string, err error) { f.Inject(Fault{Op: op, Err: err}) }

// Hang makes every call of an operation hang until Clear.
func (f *Fake) Hang(op string) { f.Inject(Fault{Op: op, Hang: true}) }

// Delay makes every call of an operation take at least d, until Clear.
func (f *Fake) Delay(op string, d time.Duration) { f.Inject(Fault{Op: op, Delay: d}) }

// Clear removes all faults of an operation.
func (f *Fake) Clear(op string) {
	f.faults.remove(func(fault *Fault) bool { return fault.Op == op })
}

// Calls returns the operations called so far, in order, including failed calls. Any ops given
// filter the result.
func (f *Fake) Calls(ops ...string) []string {
	f.faults.mu.Lock()
	defer f.faults.mu.Unlock()
	calls := slices.Clone(f.faults.calls)
	if len(ops) == 0 {
		return calls
	}
	return slices.DeleteFunc(calls, func(op string) bool { return !slices.Contains(ops, op) })
}

// ForgetCalls clears the call history.
func (f *Fake) ForgetCalls() {
	f.faults.mu.Lock()
	defer f.faults.mu.Unlock()
	f.faults.calls = nil
}

func (f *faults) remove(which func(*Fault) bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.active = slices.DeleteFunc(f.active, which)
	close(f.changed)
	f.changed = make(chan struct{})
}

// find returns the fault for a call, if any, and decrements its Times.
func (f *faults) find(op string, req any) (fault Fault, changed <-chan struct{}, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, a := range f.active {
		if a.Op != op {
			continue
		}
		if a.Match != nil && !a.Match(req) {
			continue
		}
		fault = *a
		if a.Times == 1 {
			f.active = slices.Delete(f.active, i, i+1)
		} else if a.Times > 1 {
			a.Times--
		}
		return fault, f.changed, true
	}
	return Fault{}, nil, false
}

func (f *faults) called(op string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls = append(f.calls, op)
}

// before records a call and applies its faults.
func (f *faults) before(ctx context.Context, op string, req any, work func()) error {
	f.called(op)
	for {
		fault, changed, ok := f.find(op, req)
		if !ok {
			return nil
		}
		if fault.Hang {
			select {
			case <-ctx.Done():
				return status.FromContextError(ctx.Err()).Err()
			case <-changed:
				continue // another fault may apply
			}
		}
		select {
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		case <-time.After(fault.Delay):
		}
		if fault.Err == nil {
			return nil
		}
		if fault.Lost != nil {
			fault.Lost(work)
		}
		if _, ok := status.FromError(fault.Err); ok {
			return fault.Err
		}
		return status.Error(codes.Unknown, fault.Err.Error())
	}
}

func (f *faults) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	work := func() { _, _ = next(context.WithoutCancel(ctx), req) } // The result is lost.
	if err := f.before(ctx, path.Base(info.FullMethod), req, work); err != nil {
		return nil, err
	}
	return next(ctx, req)
}

func (f *faults) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if err := f.before(stream.Context(), path.Base(info.FullMethod), nil, func() {}); err != nil {
		return err
	}
	return next(srv, stream)
}
