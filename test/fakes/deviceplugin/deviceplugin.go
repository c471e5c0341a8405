// Package deviceplugin is a device plugin for tests. Its devices are /dev/zero under other names,
// and an environment variable lists the devices allocated to each container.
//
// Like a real plugin, it registers again when its socket is removed, which is how an agent signals
// that it has started. All methods are safe for concurrent use.
package deviceplugin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/holdfast-dev/holdfast/test/faults/rpcfault"
)

// Variable is the environment variable that holds the IDs of a container's devices.
const Variable = "DEVICES"

// Config configures a Plugin. Dir, Resource and Devices are required.
type Config struct {
	Dir      string // device plugin directory, which contains kubelet.sock
	Resource string
	Devices  []string // device IDs
	// Prefer implements GetPreferredAllocation. If nil, the plugin has no preference.
	Prefer   func(available, include []string, count int) []string
	PreStart bool // request a PreStartContainer call before each container start
}

// A Plugin serves devices.
type Plugin struct {
	pluginapi.UnimplementedDevicePluginServer
	cfg    Config
	Faults rpcfault.Injector

	mu        sync.Mutex // guards the fields below
	unhealthy map[string]bool
	changed   chan struct{} // closed and replaced when unhealthy changes
	calls     []string      // Allocate and PreStartContainer, with their devices
}

// New returns a plugin whose devices are all healthy.
func New(cfg Config) *Plugin {
	return &Plugin{cfg: cfg, unhealthy: map[string]bool{}, changed: make(chan struct{})}
}

// Socket is the path of the plugin's socket.
func (p *Plugin) Socket() string {
	return filepath.Join(p.cfg.Dir, strings.ReplaceAll(p.cfg.Resource, "/", "-")+".sock")
}

// Run serves and registers until ctx is done.
func (p *Plugin) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := p.serve(ctx); err != nil {
			return err
		}
	}
	return nil
}

// pollInterval is the interval between checks of the socket, and between registration attempts.
const pollInterval = 50 * time.Millisecond

// serve serves on a new socket until the socket is removed or ctx is done.
func (p *Plugin) serve(ctx context.Context) error {
	if err := os.Remove(p.Socket()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(p.cfg.Dir, 0o750); err != nil {
		return err
	}
	var config net.ListenConfig
	listener, err := config.Listen(ctx, "unix", p.Socket())
	if err != nil {
		return err
	}
	listener.(*net.UnixListener).SetUnlinkOnClose(false) // by then the path may belong to another listener
	server := grpc.NewServer(grpc.UnaryInterceptor(p.Faults.Intercept))
	pluginapi.RegisterDevicePluginServer(server, p)
	var serving sync.WaitGroup
	defer serving.Wait()
	defer server.Stop()
	serving.Go(func() { _ = server.Serve(listener) }) // returns only after Stop

	// Cancel a pending registration once the agent has removed the socket.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	serving.Go(func() { p.announce(ctx) })
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		if _, err := os.Lstat(p.Socket()); err != nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// announce retries registration until it succeeds or ctx is done.
func (p *Plugin) announce(ctx context.Context) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for p.register(ctx) != nil {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (p *Plugin) register(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	conn, err := grpc.NewClient("unix://"+filepath.Join(p.cfg.Dir, "kubelet.sock"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	_, err = pluginapi.NewRegistrationClient(conn).Register(ctx, &pluginapi.RegisterRequest{
		Version: pluginapi.Version, Endpoint: filepath.Base(p.Socket()), ResourceName: p.cfg.Resource, Options: p.options(),
	})
	return errors.Join(err, conn.Close())
}

func (p *Plugin) options() *pluginapi.DevicePluginOptions {
	return &pluginapi.DevicePluginOptions{PreStartRequired: p.cfg.PreStart, GetPreferredAllocationAvailable: p.cfg.Prefer != nil}
}

// SetIll marks a device unhealthy or healthy.
func (p *Plugin) SetIll(id string, unhealthy bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unhealthy[id] = unhealthy
	close(p.changed)
	p.changed = make(chan struct{})
}

// Calls returns the calls of Allocate and PreStartContainer so far: "Allocate a b".
func (p *Plugin) Calls() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.calls)
}

func (p *Plugin) record(call string, ids []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls = append(p.calls, call+" "+strings.Join(slices.Sorted(slices.Values(ids)), " "))
}

// GetDevicePluginOptions returns the optional calls that the plugin supports.
func (p *Plugin) GetDevicePluginOptions(context.Context, *pluginapi.Empty) (*pluginapi.DevicePluginOptions, error) {
	return p.options(), nil
}

// ListAndWatch sends the device list, and sends it again whenever a device's health changes.
func (p *Plugin) ListAndWatch(_ *pluginapi.Empty, stream grpc.ServerStreamingServer[pluginapi.ListAndWatchResponse]) error {
	for {
		p.mu.Lock()
		unhealthy, changed := maps.Clone(p.unhealthy), p.changed
		p.mu.Unlock()
		var list pluginapi.ListAndWatchResponse
		for _, id := range p.cfg.Devices {
			d := &pluginapi.Device{ID: id, Health: pluginapi.Healthy}
			if unhealthy[id] {
				d.Health = pluginapi.Unhealthy
			}
			list.Devices = append(list.Devices, d)
		}
		if err := stream.Send(&list); err != nil {
			return err
		}
		select {
		case <-stream.Context().Done():
			return nil
		case <-changed:
		}
	}
}

// GetPreferredAllocation returns the devices that Config.Prefer selects.
func (p *Plugin) GetPreferredAllocation(_ context.Context, req *pluginapi.PreferredAllocationRequest) (*pluginapi.PreferredAllocationResponse, error) {
	var out pluginapi.PreferredAllocationResponse
	for _, r := range req.GetContainerRequests() {
		ids := p.cfg.Prefer(r.GetAvailableDeviceIDs(), r.GetMustIncludeDeviceIDs(), int(r.GetAllocationSize()))
		out.ContainerResponses = append(out.ContainerResponses, &pluginapi.ContainerPreferredAllocationResponse{DeviceIDs: ids})
	}
	return &out, nil
}

// Allocate returns the device nodes and the environment variable for each container.
func (p *Plugin) Allocate(_ context.Context, req *pluginapi.AllocateRequest) (*pluginapi.AllocateResponse, error) {
	var out pluginapi.AllocateResponse
	for _, r := range req.GetContainerRequests() {
		ids := slices.Sorted(slices.Values(r.GetDevicesIds()))
		p.record("Allocate", ids)
		c := &pluginapi.ContainerAllocateResponse{Envs: map[string]string{Variable: strings.Join(ids, " ")}}
		for _, id := range ids {
			if !slices.Contains(p.cfg.Devices, id) {
				return nil, fmt.Errorf("there is no device %s", id)
			}
			c.Devices = append(c.Devices, &pluginapi.DeviceSpec{HostPath: "/dev/zero", ContainerPath: "/dev/" + id, Permissions: "r"})
		}
		out.ContainerResponses = append(out.ContainerResponses, c)
	}
	return &out, nil
}

// PreStartContainer records the call.
func (p *Plugin) PreStartContainer(_ context.Context, req *pluginapi.PreStartContainerRequest) (*pluginapi.PreStartContainerResponse, error) {
	p.record("PreStartContainer", req.GetDevicesIds())
	return &pluginapi.PreStartContainerResponse{}, nil
}
