// Package crifake is an in-memory CRI v1 server for tests. Its containers run until they are
// stopped or the test makes them exit.
//
// It passes the same contract suite (package critest) as real runtimes, and is the single place to
// inject runtime faults: failing, hanging or slow calls by operation name, such as "RunPodSandbox";
// missing or incorrect events; and an unavailable runtime.
//
//	fake := crifake.Start(t)
//	fake.AddImage("holdfast.local/demo:latest")
//	runtime := cri.New(fake.Conn(), cri.Config{})
//
// It has no processes, networks or filesystems. SetExec defines the result of commands,
// SetStreamServer delegates streaming, and mounts are only recorded. Container log files are
// written.
//
// The gRPC servers' goroutines exit when the test ends. All methods are safe for concurrent use.
package crifake

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// A Fake is a container runtime. Create one with Start.
type Fake struct {
	crio atomic.Bool // see ImitateCRIO

	faults faults
	feed   feed
	conn   *grpc.ClientConn

	serving struct {
		sync.Mutex
		lis    *bufconn.Listener // nil while stopped
		server *grpc.Server
	}
	wg sync.WaitGroup // counts the servers' goroutines

	mu           sync.Mutex    // guards the fields below
	serial       int           // number of IDs generated
	last         time.Time     // the last result of nowLocked
	clockOffset  time.Duration // see StepClock
	sandboxes    map[string]*sandbox
	containers   map[string]*container
	images       map[string]*runtimeapi.Image // by ID
	offered      map[string]*runtimeapi.Image // available to pull, by name
	programs     map[string]Program
	exec         func(container string, cmd []string) Result
	streamServer string
	networkReady bool
	cgroupDriver *runtimeapi.CgroupDriver // nil if not reported
	podCIDR      string
	handlers     []string
}

// Start returns a fake that serves until the test ends.
func Start(t testing.TB) *Fake {
	t.Helper()
	f := &Fake{
		sandboxes:    map[string]*sandbox{},
		containers:   map[string]*container{},
		images:       map[string]*runtimeapi.Image{},
		offered:      map[string]*runtimeapi.Image{},
		programs:     map[string]Program{},
		networkReady: true,
		handlers:     []string{"", "runc"},
	}
	f.faults.changed = make(chan struct{})
	f.feed.on = true
	f.serve()
	reconnect := backoff.DefaultConfig
	reconnect.BaseDelay = 10 * time.Millisecond
	reconnect.MaxDelay = 100 * time.Millisecond
	conn, err := grpc.NewClient("passthrough:///crifake",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(f.dial),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 5 * time.Second}), // as cri.Dial
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(16<<20)),
	)
	if err != nil {
		t.Fatal(err)
	}
	f.conn = conn
	t.Cleanup(func() {
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
		f.Stop()
		f.wg.Wait()
	})
	return f
}

// Conn returns a connection to the fake. It is closed when the test ends.
func (f *Fake) Conn() *grpc.ClientConn { return f.conn }

// Listen also serves the fake on a Unix socket until the test ends. Stop and Restart do not affect
// that server.
func (f *Fake) Listen(t testing.TB, path string) {
	t.Helper()
	var listen net.ListenConfig
	lis, err := listen.Listen(t.Context(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	server := f.newServer()
	f.wg.Go(func() { serveOn(server, lis) })
	t.Cleanup(server.Stop)
}

// AddHandler adds a runtime handler.
func (f *Fake) AddHandler(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.handlers = append(f.handlers, name)
}

// Stop simulates killing the runtime's daemon: connections and event streams break and calls fail,
// but containers continue to run.
func (f *Fake) Stop() {
	f.serving.Lock()
	defer f.serving.Unlock()
	if f.serving.server != nil {
		f.serving.server.Stop()
		f.serving.lis = nil
		f.serving.server = nil
	}
}

// Restart stops the daemon and starts it again.
func (f *Fake) Restart() {
	f.Stop()
	f.serve()
}

func (f *Fake) serve() {
	f.serving.Lock()
	defer f.serving.Unlock()
	lis := bufconn.Listen(64 << 10)
	server := f.newServer()
	f.serving.lis = lis
	f.serving.server = server
	f.wg.Go(func() { serveOn(server, lis) })
}

func (f *Fake) dial(ctx context.Context, _ string) (net.Conn, error) {
	f.serving.Lock()
	lis := f.serving.lis
	f.serving.Unlock()
	if lis == nil {
		return nil, errors.New("the fake runtime is stopped")
	}
	return lis.DialContext(ctx)
}

func (f *Fake) newServer() *grpc.Server {
	server := grpc.NewServer(
		grpc.ChainUnaryInterceptor(f.faults.unary),
		grpc.ChainStreamInterceptor(f.faults.stream),
		grpc.MaxSendMsgSize(16<<20),
	)
	runtimeapi.RegisterRuntimeServiceServer(server, &runtimeService{fake: f})
	runtimeapi.RegisterImageServiceServer(server, &imageService{fake: f})
	return server
}

// serveOn serves until the server is stopped. A listener failure surfaces as failed calls.
func serveOn(server *grpc.Server, lis net.Listener) {
	_ = server.Serve(lis)
}

// SetNetworkReady sets the NetworkReady condition, which is initially true.
func (f *Fake) SetNetworkReady(ready bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.networkReady = ready
}

// newIDLocked returns a unique ID of 64 hex digits, like a real runtime's.
func (f *Fake) newIDLocked(kind string) string {
	f.serial++
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d", kind, f.serial))
	return hex.EncodeToString(sum[:])
}

// StepClock moves the runtime's clock by d, which may be negative.
func (f *Fake) StepClock(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clockOffset += d
	f.last = f.last.Add(d)
}

// nowLocked returns a strictly increasing time, so that objects sort in creation order unless
// StepClock went backward.
func (f *Fake) nowLocked() time.Time {
	now := time.Now().Add(f.clockOffset)
	if !now.After(f.last) {
		now = f.last.Add(1)
	}
	f.last = now
	return now
}

// ImitateCRIO makes the fake differ from containerd as CRI-O 1.35 does by default: it ends the event
// stream at once without an error, and responds to a pull with a digest instead of the image ID.
func (f *Fake) ImitateCRIO() { f.crio.Store(true) }
