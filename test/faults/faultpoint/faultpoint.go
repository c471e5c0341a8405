// Package faultpoint is a proxy between a node and its container runtime that injects faults into
// the calls that a test chooses. It needs no hooks in the product.
//
// A Proxy forwards every gRPC call and stream unchanged, unless the test's Plan returns a fault. A
// call can be delayed, fail, be sent twice or lose its response. The test can also run a hook (to
// kill the agent, say) before the request is sent, while the runtime handles it, or before the
// response is forwarded.
package faultpoint

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// A Call is one proxied message: a request, or a message that the runtime sends on a stream.
type Call struct {
	Verb    string // "RunPodSandbox"
	Stream  bool   // a message from the runtime on a stream, such as an event
	Request string // in wire format; empty for a stream and its messages
}

// Names reports whether the request contains text, such as an ID.
func (c Call) Names(text string) bool { return strings.Contains(c.Request, text) }

// A Fault describes what to inject into a call. The zero Fault injects nothing.
type Fault struct {
	// Delay is how long to wait before forwarding the request.
	Delay time.Duration
	// Before is called before the request is forwarded.
	Before func()
	// During is called as soon as the request has been forwarded.
	During func()
	// After is called when the response has arrived, before it is forwarded.
	After func()
	// Fail is returned instead of forwarding the request.
	Fail error
	// Hang blocks the request until the caller cancels it.
	Hang bool
	// Lose replaces the runtime's response with Unavailable. On a stream, it drops the message.
	Lose bool
	// Empty replaces the runtime's response to a unary call with a message that has no fields.
	Empty bool
	// Twice repeats the request after the response; the caller gets the first response. On a
	// stream, it duplicates the message.
	Twice bool
	// Late delivers a stream message after the next one.
	Late bool
	// Again redelivers a stream message after this delay, by which time its subject may have been
	// removed.
	Again time.Duration
}

// A Plan returns the fault for a call. It is called concurrently.
type Plan func(Call) Fault

// A Proxy forwards gRPC traffic from one Unix socket to another.
type Proxy struct {
	listen, target string
	mu             sync.Mutex // guards the field below
	plan           Plan
}

// New returns a proxy that listens at the socket path listen, for the runtime
// at the socket path target.
func New(listen, target string) *Proxy {
	return &Proxy{listen: listen, target: target, plan: func(Call) Fault { return Fault{} }}
}

// Set replaces the plan for future calls.
func (p *Proxy) Set(plan Plan) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.plan = plan
}

func (p *Proxy) fault(c Call) Fault {
	p.mu.Lock()
	plan := p.plan
	p.mu.Unlock()
	return plan(c)
}

// Run serves until ctx is cancelled. It calls ready once it is listening.
func (p *Proxy) Run(ctx context.Context, ready func()) (err error) {
	if err := os.Remove(p.listen); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	lis, err := new(net.ListenConfig).Listen(ctx, "unix", p.listen)
	if err != nil {
		return fmt.Errorf("listen at %s: %w", p.listen, err)
	}
	conn, err := grpc.NewClient("unix://"+p.target, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(raw{}), grpc.MaxCallRecvMsgSize(1<<30), grpc.MaxCallSendMsgSize(1<<30)))
	if err != nil {
		return errors.Join(err, lis.Close())
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	server := grpc.NewServer(grpc.ForceServerCodecV2(raw{}), grpc.MaxRecvMsgSize(1<<30), grpc.MaxSendMsgSize(1<<30),
		grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error { return p.forward(s, conn) }))
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		<-ctx.Done()
		server.Stop()
	}()
	ready()
	err = server.Serve(lis)
	<-stopped
	return err
}

// forward proxies one call or stream.
func (p *Proxy) forward(from grpc.ServerStream, conn *grpc.ClientConn) error {
	method, _ := grpc.MethodFromServerStream(from)
	verb := path.Base(method)
	if strings.HasPrefix(method, "/runtime.v1.") && verb != "GetContainerEvents" && !strings.HasPrefix(verb, "Stream") {
		return p.call(from, conn, method, verb)
	}
	return p.stream(from, conn, method, verb)
}

// call proxies a unary call.
func (p *Proxy) call(from grpc.ServerStream, conn *grpc.ClientConn, method, verb string) error {
	var request, response []byte
	if err := from.RecvMsg(&request); err != nil {
		return err
	}
	ctx, f := from.Context(), p.fault(Call{Verb: verb, Request: string(request)})
	if err := f.beforeSend(ctx); err != nil {
		return err
	}
	responded := make(chan error, 1)
	go func() { responded <- conn.Invoke(ctx, method, &request, &response) }()
	if f.During != nil {
		f.During()
	}
	err := <-responded
	if f.Twice {
		var ignored []byte
		_ = conn.Invoke(ctx, method, &request, &ignored) // the duplicate's result is irrelevant
	}
	if f.After != nil {
		f.After()
	}
	if f.Lose {
		return status.Error(codes.Unavailable, "the answer was lost")
	}
	if err != nil {
		return err
	}
	if f.Empty {
		response = nil
	}
	return from.SendMsg(&response)
}

// beforeSend applies the parts of the fault that precede the request.
func (f Fault) beforeSend(ctx context.Context) error {
	if f.Before != nil {
		f.Before()
	}
	wait := time.After(f.Delay)
	if f.Hang {
		wait = nil
	}
	if f.Hang || f.Delay > 0 {
		select {
		case <-wait:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return f.Fail
}

// stream proxies messages in both directions.
func (p *Proxy) stream(from grpc.ServerStream, conn *grpc.ClientConn, method, verb string) error {
	ctx := from.Context()
	if md, ok := metadata.FromIncomingContext(ctx); ok { // carries the namespace for containerd's own services
		ctx = metadata.NewOutgoingContext(ctx, md)
	}
	if err := p.fault(Call{Verb: verb}).beforeSend(ctx); err != nil {
		return err
	}
	to, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
	if err != nil {
		return err
	}
	// The goroutine exits after the client's last message, or with the call: gRPC closes the
	// server's side of a stream when its handler returns.
	go requests(from, to)
	out := newMessages(from)
	defer out.end()
	for {
		var m []byte
		err := to.RecvMsg(&m)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := out.forward(m, p.fault(Call{Verb: verb, Stream: true})); err != nil {
			return err
		}
	}
}

// requests forwards the client's messages until the client closes its side.
func requests(from grpc.ServerStream, to grpc.ClientStream) {
	for {
		var m []byte
		if from.RecvMsg(&m) != nil {
			_ = to.CloseSend() // if the client disconnected, the call ends with its context
			return
		}
		if to.SendMsg(&m) != nil {
			return // RecvMsg reports the cause
		}
	}
}

// raw is a codec that leaves messages as bytes.
type raw struct{}

func (raw) Name() string { return "proto" }

func (raw) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(*v.(*[]byte))}, nil
}

func (raw) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*[]byte) = data.Materialize()
	return nil
}
