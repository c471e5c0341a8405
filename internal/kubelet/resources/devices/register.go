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

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// maxRegistration limits a registration request, which contains only a few names, in bytes.
const maxRegistration = 64 << 10

// socketName is the name of the registration socket.
const socketName = "kubelet.sock"

// socketDirs returns the directories in which to serve registrations.
func (m *Manager) socketDirs(ctx context.Context) []string {
	dir := m.cfg.Dir
	extra := m.cfg.ExtraDir
	if extra == "" || sameDir(dir, extra) {
		return []string{dir}
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", filepath.Join(extra, socketName))
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ECONNREFUSED): // no other kubelet listens there
		return []string{dir, extra}
	case err == nil:
		_ = conn.Close() // nothing was sent
		m.cfg.Log.Warn("another kubelet serves the default device plugin directory; plugins must use this node's", "path", dir)
	case ctx.Err() == nil:
		m.cfg.Log.Warn("cannot check that the default device plugin directory is unused; plugins must use this node's", "path", dir, "err", err)
	}
	return []string{dir}
}

// sameDir reports whether b is the directory a, also through a symlink or a bind mount. It creates
// a if needed.
func sameDir(a, b string) bool {
	_ = os.MkdirAll(a, 0o750) // listen reports a failure
	if a == b {
		return true
	}
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// serve serves registrations in dir until ctx is done and all have finished. A failure to listen is
// only logged, because pods without devices can still run.
func (m *Manager) serve(ctx context.Context, dir string) {
	listener, err := listen(dir)
	if err != nil {
		m.cfg.Log.Error("cannot listen for device plugin registrations", "path", dir, "err", err)
		return
	}
	server := grpc.NewServer(grpc.MaxRecvMsgSize(maxRegistration))
	pluginapi.RegisterRegistrationServer(server, registration{m: m, dir: dir})
	var stopping sync.WaitGroup
	defer stopping.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	stopping.Go(func() {
		<-ctx.Done()
		server.Stop()
	})
	if err := server.Serve(listener); err != nil && ctx.Err() == nil {
		m.cfg.Log.Error("device plugin registration server failed", "path", dir, "err", err)
	}
}

// listen removes the plugins' sockets and then listens on kubelet.sock. As with the upstream
// kubelet, losing its socket makes a plugin register again.
func listen(dir string) (net.Listener, error) {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, fmt.Errorf("device plugin directory: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("device plugin directory: %w", err)
	}

	for _, e := range entries {
		if e.Type() != fs.ModeSocket {
			continue
		}
		if err := os.Remove(filepath.Join(dir, e.Name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("remove an old socket: %w", err)
		}
	}

	path := filepath.Join(dir, socketName)
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		return nil, err
	}

	file, err := os.Stat(path)
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return socket{listener, file}, nil
}

// A socket is a listener whose path another kubelet may take over.
type socket struct {
	*net.UnixListener
	file fs.FileInfo // identifies the socket file that this listener created
}

// Close removes the path only if it still names this socket.
func (s socket) Close() error {
	current, err := os.Stat(s.Addr().String())
	s.SetUnlinkOnClose(err == nil && os.SameFile(current, s.file))
	return s.UnixListener.Close()
}

// registration implements the Registration service.
type registration struct {
	pluginapi.UnimplementedRegistrationServer
	m   *Manager
	dir string
}

// Register registers a plugin whose socket is in or below the directory of the registration socket.
func (r registration) Register(ctx context.Context, req *pluginapi.RegisterRequest) (*pluginapi.Empty, error) {
	path := filepath.Join(r.dir, req.GetEndpoint())
	if !fspath.Below(path, r.dir) {
		return nil, fmt.Errorf("endpoint %q is not the name of a socket in %s", req.GetEndpoint(), r.dir)
	}
	err := r.m.Register(ctx, req.GetResourceName(), path, []string{req.GetVersion()})
	if err != nil {
		return nil, err
	}
	return &pluginapi.Empty{}, nil
}
