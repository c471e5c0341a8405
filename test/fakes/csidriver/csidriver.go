// Package csidriver is a CSI driver for tests. It serves the CSI and plugin registration services
// over real Unix sockets. Its volumes are directories and loop devices on the host.
//
// The driver is strict: it rejects calls that violate the CSI specification and records them for
// Broken. It also injects faults on demand: calls can hang, or fail before or after they take
// effect.
package csidriver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"github.com/holdfast-dev/holdfast/test/faults/rpcfault"
)

// Config configures a Driver. Only Name and Dir are required.
type Config struct {
	Name       string
	Dir        string   // data directory; persists across driver restarts
	Versions   []string // advertised CSI versions; default: 1.0.0
	Type       string   // plugin type; default: CSIPlugin
	Topology   map[string]string
	MaxVolumes int64
	// The driver advertises the capabilities that Holdfast uses by default, plus those in Also,
	// minus those in Lacks.
	Lacks, Also []spec.NodeServiceCapability_RPC_Type
	// Mount enables real mounts, which require root. Otherwise volumes are empty directories.
	Mount bool
	// StagingSubdir is the directory in the staging path at which a volume is mounted. Default: none.
	StagingSubdir string
	// Usage is the result of NodeGetVolumeStats. If nil, the driver reports the usage of the
	// volume's filesystem, with a fixed total of 10 inodes.
	Usage []*spec.VolumeUsage
}

// A Driver is an instance of the fake CSI driver.
type Driver struct {
	spec.UnimplementedNodeServer
	spec.UnimplementedIdentityServer
	spec.UnimplementedControllerServer
	registration.UnimplementedRegistrationServer
	cfg Config
	// Faults applies to the calls that Fail, FailAfter and Hang leave alone.
	Faults rpcfault.Injector

	mu            sync.Mutex
	calls         []Call
	condition     *string // legacy VolumeCondition message of all volumes; nil omits the condition
	health        []*spec.VolumeHealth_VolumeHealthEntry
	faults        map[string]*fault
	violations    []string
	staged        map[string]string          // staging path by volume handle
	users         map[string]map[string]bool // target paths by volume handle
	sizes         map[string]int64
	created       map[string]int64 // size in bytes of each volume that CreateVolume created
	status        *registration.RegistrationStatus
	statusChanged chan struct{} // buffer 1: signaled when status changes
}

// A Call is an RPC that the driver received.
type Call struct {
	Name    string // such as NodePublishVolume
	Request any    // the request message
}

// A fault is injected into the next calls of one method.
type fault struct {
	err   error
	after bool // the call takes effect before it fails
	times int
	hang  chan struct{} // closed to resume the calls; nil if they do not hang
}

// New returns a driver that is not serving yet.
func New(cfg Config) *Driver {
	if cfg.Versions == nil {
		cfg.Versions = []string{"1.0.0"}
	}
	if cfg.Type == "" {
		cfg.Type = "CSIPlugin"
	}
	return &Driver{
		cfg: cfg, faults: map[string]*fault{}, staged: map[string]string{}, users: map[string]map[string]bool{},
		sizes: map[string]int64{}, created: map[string]int64{}, statusChanged: make(chan struct{}, 1),
	}
}

// Endpoint returns the path of the driver's CSI socket.
func (d *Driver) Endpoint() string { return filepath.Join(d.cfg.Dir, "csi.sock") }

// Serve serves the CSI services at Endpoint until stop is called or the test ends.
func (d *Driver) Serve(t testing.TB) (stop func()) {
	t.Helper()
	return serve(t, d.Endpoint(), d.registerNode, d.intercept)
}

// Announce serves the registration service on a socket in dir until stop is called or the test
// ends. Stopping removes the socket.
func (d *Driver) Announce(t testing.TB, dir string) (stop func()) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o750); err != nil {
		t.Fatal(err)
	}
	return serve(t, d.socket(dir), d.registerRegistration, d.intercept)
}

func (d *Driver) socket(dir string) string { return filepath.Join(dir, d.cfg.Name+"-reg.sock") }

func (d *Driver) registerNode(s *grpc.Server) {
	spec.RegisterNodeServer(s, d)
	spec.RegisterIdentityServer(s, d)
	spec.RegisterControllerServer(s, d)
}

func (d *Driver) registerRegistration(s *grpc.Server) { registration.RegisterRegistrationServer(s, d) }

func serve(t testing.TB, path string, register func(*grpc.Server), intercept grpc.UnaryServerInterceptor) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	listener, err := listen(ctx, path)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := serveGRPC(ctx, listener, register, intercept); err != nil {
			t.Error(err)
		}
	}()
	stop = sync.OnceFunc(func() {
		cancel()
		<-done
	})
	t.Cleanup(stop)
	return stop
}

// Run serves the CSI services at Endpoint, and the registration service on a socket in dir, until
// ctx is done.
func (d *Driver) Run(ctx context.Context, dir string) error {
	endpoint, err := listen(ctx, d.Endpoint())
	if err != nil {
		return err
	}
	registry, err := listen(ctx, d.socket(dir))
	if err != nil {
		return err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return serveGRPC(ctx, endpoint, d.registerNode, d.intercept) })
	group.Go(func() error { return serveGRPC(ctx, registry, d.registerRegistration, d.intercept) })
	return group.Wait()
}

// listen listens on a Unix socket, replacing any stale one.
func listen(ctx context.Context, path string) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	return new(net.ListenConfig).Listen(ctx, "unix", path)
}

// serveGRPC serves until ctx is done, then removes the socket.
func serveGRPC(ctx context.Context, listener net.Listener, register func(*grpc.Server), intercept grpc.UnaryServerInterceptor) error {
	server := grpc.NewServer(grpc.UnaryInterceptor(intercept))
	register(server)
	defer context.AfterFunc(ctx, server.Stop)()
	if err := server.Serve(listener); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
		return fmt.Errorf("serve %s: %w", listener.Addr(), err)
	}
	return nil
}

// intercept records and validates a call, and injects any configured fault.
func (d *Driver) intercept(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	name := filepath.Base(info.FullMethod)
	d.mu.Lock()
	d.calls = append(d.calls, Call{name, request})
	injected := d.faults[name]
	if injected != nil && injected.times > 0 {
		if injected.times--; injected.times == 0 {
			delete(d.faults, name)
		}
	}
	field := missingField(request)
	if field != "" {
		d.violations = append(d.violations, name+" without "+field)
	}
	d.mu.Unlock()
	if field != "" {
		return nil, status.Errorf(codes.InvalidArgument, "%s is not set", field)
	}
	if injected == nil {
		return d.Faults.Intercept(ctx, request, info, handler)
	}
	if injected.hang != nil {
		select {
		case <-injected.hang:
			return handler(ctx, request)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if injected.after {
		if _, err := handler(ctx, request); err != nil {
			return nil, err
		}
	}
	return nil, injected.err
}

// Fail makes the next times calls of the named method fail without taking effect.
func (d *Driver) Fail(name string, times int, err error) {
	d.setFault(name, &fault{err: err, times: times})
}

// FailAfter makes the next times calls of the named method take effect and then fail.
func (d *Driver) FailAfter(name string, times int, err error) {
	d.setFault(name, &fault{err: err, times: times, after: true})
}

// Hang blocks all calls of the named method until resume is called.
func (d *Driver) Hang(name string) (resume func()) {
	hang := make(chan struct{})
	d.setFault(name, &fault{hang: hang})
	return sync.OnceFunc(func() {
		d.setFault(name, nil)
		close(hang)
	})
}

func (d *Driver) setFault(name string, f *fault) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if f == nil {
		delete(d.faults, name)
		return
	}
	d.faults[name] = f
}

// Calls returns, in order, the calls of the named methods since the last Forget. Without names it
// returns all calls.
func (d *Driver) Calls(names ...string) []Call {
	d.mu.Lock()
	defer d.mu.Unlock()
	calls := slices.Clone(d.calls)
	if len(names) > 0 {
		calls = slices.DeleteFunc(calls, func(c Call) bool { return !slices.Contains(names, c.Name) })
	}
	return calls
}

// Forget clears the recorded calls.
func (d *Driver) Forget() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls = nil
}

// Broken returns the caller's violations of the CSI specification.
func (d *Driver) Broken() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.violations)
}

// Left returns a sorted description of the volumes that are still staged or published.
func (d *Driver) Left() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	var left []string
	for handle, path := range d.staged {
		left = append(left, handle+" staged at "+path)
	}
	for handle, targets := range d.users {
		for target := range targets {
			left = append(left, handle+" published at "+target)
		}
	}
	slices.Sort(left)
	return left
}

// Ail sets the health that the driver reports for all volumes. condition is the VolumeCondition
// message of earlier CSI versions, where "" means healthy; health is the result for drivers with
// GET_VOLUME_HEALTH.
func (d *Driver) Ail(condition *string, health ...*spec.VolumeHealth_VolumeHealthEntry) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.condition, d.health = condition, health
}

// Limit sets the maximum number of volumes per node that the driver reports.
func (d *Driver) Limit(volumes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cfg.MaxVolumes = volumes
}

// Size returns the size in bytes to which a volume was expanded on the node, or 0 if it was not.
func (d *Driver) Size(handle string) int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.sizes[handle]
}

// Registered waits until the driver is notified of its registration status, and returns the
// status's error message, which is empty on success.
func (d *Driver) Registered(ctx context.Context) (string, error) {
	for {
		d.mu.Lock()
		status := d.status
		d.status = nil
		d.mu.Unlock()
		if status != nil {
			return status.GetError(), nil
		}
		select {
		case <-d.statusChanged:
		case <-ctx.Done():
			return "", fmt.Errorf("wait for the registration status: %w", ctx.Err())
		}
	}
}

// GetInfo returns the driver's registration information.
func (d *Driver) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: d.cfg.Type, Name: d.cfg.Name, Endpoint: d.Endpoint(), SupportedVersions: d.cfg.Versions}, nil
}

// NotifyRegistrationStatus records the result of the registration.
func (d *Driver) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	d.mu.Lock()
	d.status = s
	d.mu.Unlock()
	select {
	case d.statusChanged <- struct{}{}:
	default:
	}
	return &registration.RegistrationStatusResponse{}, nil
}
