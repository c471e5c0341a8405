package devices

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"

	"google.golang.org/grpc"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
)

// maxRegistration limits a registration request, which holds only a few names, in bytes.
const maxRegistration = 64 << 10

// serve serves registrations until ctx is done and all have finished. A failure to listen is only
// logged, because pods without devices can still run.
func (m *Manager) serve(ctx context.Context) {
	listener, err := m.listener(ctx)
	if err != nil {
		m.cfg.Log.Error("cannot listen for device plugin registrations", "path", m.cfg.Dir, "err", err)
		return
	}
	server := grpc.NewServer(grpc.MaxRecvMsgSize(maxRegistration))
	pluginapi.RegisterRegistrationServer(server, registration{m: m})
	var stopping sync.WaitGroup
	defer stopping.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	stopping.Go(func() {
		<-ctx.Done()
		server.Stop()
	})
	if err := server.Serve(listener); err != nil && ctx.Err() == nil {
		m.cfg.Log.Error("device plugin registration server failed", "path", m.cfg.Dir, "err", err)
	}
}

// listener removes the plugins' sockets and then listens on kubelet.sock. As with the upstream
// kubelet, losing its socket makes a plugin register again.
func (m *Manager) listener(ctx context.Context) (net.Listener, error) {
	if err := os.MkdirAll(m.cfg.Dir, 0o750); err != nil {
		return nil, fmt.Errorf("device plugin directory: %w", err)
	}
	entries, err := os.ReadDir(m.cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("device plugin directory: %w", err)
	}
	for _, e := range entries {
		if e.Type() != fs.ModeSocket {
			continue
		}
		if err := os.Remove(filepath.Join(m.cfg.Dir, e.Name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("remove an old socket: %w", err)
		}
	}
	var config net.ListenConfig
	path := filepath.Join(m.cfg.Dir, "kubelet.sock")
	listener, err := config.Listen(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return listener, nil
}

// registration implements the Registration service.
type registration struct {
	pluginapi.UnimplementedRegistrationServer
	m *Manager
}

// Register registers a plugin whose socket is in Config.Dir.
func (r registration) Register(ctx context.Context, req *pluginapi.RegisterRequest) (*pluginapi.Empty, error) {
	if name := req.GetEndpoint(); name == "" || name != filepath.Base(name) {
		return nil, fmt.Errorf("endpoint %q is not the name of a socket in %s", name, r.m.cfg.Dir)
	}
	err := r.m.Register(ctx, req.GetResourceName(), filepath.Join(r.m.cfg.Dir, req.GetEndpoint()), []string{req.GetVersion()})
	if err != nil {
		return nil, err
	}
	return &pluginapi.Empty{}, nil
}
