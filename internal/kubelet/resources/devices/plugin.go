package devices

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper"
)

// PluginType is the type that device plugins report to the plugin registry.
const PluginType = "DevicePlugin"

// dialTimeout is how long a registering plugin has to respond, as upstream.
const dialTimeout = 10 * time.Second

// maxMessage limits a plugin's messages, in bytes. It allows for several hundred thousand devices.
const maxMessage = 16 << 20

// A plugin is a connection to a registered device plugin.
type plugin struct {
	resource, socket string
	client           pluginapi.DevicePluginClient
	options          *pluginapi.DevicePluginOptions
	close            func() error // idempotent
}

// Register connects to the plugin that serves resource on socket and fetches its options. It
// replaces an older plugin on the same socket.
func (m *Manager) Register(ctx context.Context, resource, socket string, versions []string) error {
	m.metrics.registrations.WithLabelValues(resource).Inc()
	if err := m.register(ctx, resource, socket, versions); err != nil {
		m.cfg.Log.Warn("rejected device plugin", "resource", resource, "path", socket, "err", err)
		return err
	}
	m.cfg.Log.Info("device plugin registered", "resource", resource, "path", socket)
	return nil
}

func (m *Manager) register(ctx context.Context, resource, socket string, versions []string) error {
	isSupported := func(v string) bool { return slices.Contains(pluginapi.SupportedVersions[:], v) }
	if !slices.ContainsFunc(versions, isSupported) {
		return fmt.Errorf("the versions %q of the device plugin API are not supported: serve one of %q", versions, pluginapi.SupportedVersions)
	}
	if !helper.IsExtendedResourceName(v1.ResourceName(resource)) {
		return fmt.Errorf("%q is not a valid extended resource name, such as example.com/device", resource)
	}
	p, err := dial(ctx, resource, socket)
	if err != nil {
		return fmt.Errorf("device plugin at %s: %w", socket, err)
	}
	m.connect(p)
	select {
	case m.connected <- p:
		return nil
	case <-ctx.Done():
		m.disconnect(p)
		return errors.Join(ctx.Err(), p.close())
	}
}

func dial(ctx context.Context, resource, socket string) (*plugin, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := grpc.NewClient("passthrough:///"+socket, grpc.WithContextDialer(dialSocket), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithAuthority("localhost"),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage)))
	if err != nil {
		return nil, err
	}
	p := &plugin{resource: resource, socket: socket, client: pluginapi.NewDevicePluginClient(conn), close: sync.OnceValue(conn.Close)}
	p.options, err = p.client.GetDevicePluginOptions(ctx, &pluginapi.Empty{}, grpc.WaitForReady(true))
	if err != nil {
		err = fmt.Errorf("failed to get device plugin options: %w", err)
		return nil, errors.Join(err, p.close())
	}
	return p, nil
}

// maxSocketPath is the kernel's limit for the path of a Unix socket, in bytes.
const maxSocketPath = 107

// dialSocket connects to a Unix socket, even if its path exceeds maxSocketPath.
func dialSocket(ctx context.Context, path string) (net.Conn, error) {
	var dialer net.Dialer
	if len(path) <= maxSocketPath {
		return dialer.DialContext(ctx, "unix", path)
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	// The directory's descriptor provides a short path to the same socket.
	return dialer.DialContext(ctx, "unix", fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(path)))
}

// Deregister disconnects the plugin that serves resource on socket.
func (m *Manager) Deregister(resource, socket string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.mu.resources[resource]; s != nil {
		closePluginAt(s, socket)
	}
}

// closePluginAt closes the connection of the plugin on socket. Its watch goroutine then removes it.
func closePluginAt(s *resourceState, socket string) {
	for _, p := range s.plugins {
		if p.socket == socket {
			_ = p.close() // there is no pending data
		}
	}
}

// connect adds a plugin as the newest of its resource, and closes an older plugin on the same socket.
func (m *Manager) connect(p *plugin) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.mu.resources[p.resource]
	if s == nil {
		s = &resourceState{}
		m.mu.resources[p.resource] = s
	}
	closePluginAt(s, p.socket)
	s.plugins = append(s.plugins, p)
	s.disconnectedAt = time.Time{}
	s.preStartRequired = p.options.GetPreStartRequired()
}

// disconnect removes a plugin. A resource without plugins has no allocatable devices.
func (m *Manager) disconnect(p *plugin) {
	m.mu.Lock()
	s := m.mu.resources[p.resource]
	if s == nil || !slices.Contains(s.plugins, p) {
		m.mu.Unlock()
		return
	}
	s.plugins = slices.DeleteFunc(s.plugins, func(other *plugin) bool { return other == p })
	if len(s.plugins) == 0 {
		s.disconnectedAt = time.Now()
		s.listed = false
	}
	m.mu.Unlock()
	m.cfg.Changed(nil)
}

// watch applies a plugin's device lists until its stream ends.
func (m *Manager) watch(ctx context.Context, p *plugin) {
	err := m.receiveDevices(ctx, p)
	if ctx.Err() == nil {
		m.cfg.Log.Warn("device plugin disconnected", "resource", p.resource, "path", p.socket, "err", err)
		m.disconnect(p)
	}
	_ = p.close() // there is no pending data
}

// receiveDevices calls ListAndWatch and applies each list. It returns the error that ends the stream.
func (m *Manager) receiveDevices(ctx context.Context, p *plugin) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := p.client.ListAndWatch(ctx, &pluginapi.Empty{})
	if err != nil {
		return err
	}
	for {
		list, err := stream.Recv()
		if err != nil {
			return err
		}
		m.updateDevices(p, list.GetDevices())
	}
}

// updateDevices applies a device list from a plugin.
func (m *Manager) updateDevices(p *plugin, listed []*pluginapi.Device) {
	m.mu.Lock()
	s := m.mu.resources[p.resource]
	if s == nil || !slices.Contains(s.plugins, p) {
		m.mu.Unlock()
		return
	}

	before := s.devices
	s.devices = map[string]*pluginapi.Device{}
	s.listed = true
	pods := sets.New[types.UID]()
	for _, d := range listed {
		s.devices[d.GetID()] = d
		if was, ok := before[d.GetID()]; !ok || was.GetHealth() != d.GetHealth() {
			pods.Insert(m.mu.allocated.users(p.resource, d.GetID())...)
		}
	}

	healthy := len(s.healthy())
	m.mu.Unlock()
	if before == nil { // persist the new resource for the next restart
		if err := m.save(); err != nil {
			m.cfg.Log.Error("cannot checkpoint a device plugin resource", "resource", p.resource, "err", err)
		}
	}
	m.cfg.Log.Info("device list updated", "resource", p.resource, "count", len(listed), "healthy", healthy)
	m.cfg.Changed(pods.UnsortedList())
}
