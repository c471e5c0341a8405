// Package rpcfault makes one call to a gRPC server fail, in each of the ways that its caller must
// expect.
package rpcfault

import (
	"context"
	"path"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A Mode says whether and when a failed call takes effect.
type Mode string

// The modes.
const (
	NoEffect    Mode = "no effect"
	AfterEffect Mode = "after effect"
	// LateEffect times out. The call takes effect just before the next call that is not a query, as in
	// a server that serializes its work.
	LateEffect Mode = "late effect"
)

// Modes returns all modes.
func Modes() []Mode { return []Mode{NoEffect, AfterEffect, LateEffect} }

// An Injector is a server's interceptor. The zero value injects nothing. It is safe for concurrent use.
type Injector struct {
	mu     sync.Mutex // guards the fields below
	method string
	mode   Mode
	late   func() // the effect of a call that has timed out
}

// Fail makes the next call of a method, such as "NodeStageVolume", fail.
func (i *Injector) Fail(method string, mode Mode) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.method, i.mode = method, mode
}

// Settle lets a call that has timed out take effect now.
func (i *Injector) Settle() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.late != nil {
		i.late()
		i.late = nil
	}
}

// Intercept is a [grpc.UnaryServerInterceptor].
func (i *Injector) Intercept(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	method := path.Base(info.FullMethod)
	if !strings.Contains(method, "Get") && !strings.HasPrefix(method, "Notify") {
		i.Settle()
	}
	effect := func() { _, _ = handler(context.WithoutCancel(ctx), request) } // The result is lost.
	if err := i.inject(method, effect); err != nil {
		return nil, err
	}
	return handler(ctx, request)
}

func (i *Injector) inject(method string, effect func()) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if method != i.method {
		return nil
	}
	i.method = ""
	switch i.mode {
	case LateEffect:
		i.late = effect
		return status.Error(codes.DeadlineExceeded, "injected fault")
	case AfterEffect:
		effect()
	case NoEffect:
	}
	return status.Error(codes.Internal, "injected fault")
}
