package runtimehost

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/logfile"
	"github.com/holdfast-dev/holdfast/internal/linux/daemon"
)

// hashVariable is the environment variable that records the configuration hash of a running
// containerd.
const hashVariable = "HOLDFAST_CONTAINERD_HASH"

// adopt returns this instance's running containerd if it can be reused, or nil. It stops every other
// containerd of the instance, because two of them cannot share its database and socket.
func (h *Host) adopt(ctx context.Context, hash string) (*daemon.Process, error) {
	found, err := h.cfg.findContainerd()
	if err != nil {
		return nil, err
	}

	conn, err := h.connect()
	if err != nil {
		closeAll(found)
		return nil, err
	}
	defer func() { _ = conn.Close() }() // fails only if it is closed

	var adopted *daemon.Process
	if len(found) > 0 {
		if why := h.whyReplace(ctx, conn, found[0], hash); why != "" {
			h.cfg.Log.Info("replacing the running container runtime", "pid", found[0].PID, "reason", why)
		} else {
			h.cfg.Log.Info("adopted the running container runtime", "pid", found[0].PID)
			adopted = found[0]
			found = found[1:]
		}
	}
	defer closeAll(found)
	// Hung shims are replaced first, while the old containerd may still report the containers' stop signals.
	if adopted == nil {
		h.shims.replaceAll(ctx, runtimeapi.NewRuntimeServiceClient(conn))
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}

	for _, p := range found {
		h.cfg.Progress("stopping the old container runtime")
		if err := p.Stop(ctx, h.stopTimeout); err != nil {
			if adopted != nil {
				adopted.Close()
			}
			return nil, fmt.Errorf("stop the old containerd: %w", err)
		}
	}
	return adopted, nil
}

// whyReplace returns the reason that the containerd p cannot be reused, or "".
func (h *Host) whyReplace(ctx context.Context, conn *grpc.ClientConn, p *daemon.Process, hash string) string {
	environ, err := os.ReadFile(procPath(p.PID, "environ"))
	if err != nil {
		return err.Error()
	}
	if !slices.Contains(strings.Split(string(environ), "\x00"), hashVariable+"="+hash) {
		return "its configuration or binary has changed"
	}
	if err := awaitReady(ctx, conn, h.probeTimeout); err != nil {
		return "not responding: " + err.Error()
	}
	return ""
}

// start starts containerd in its own session, so that it outlives this process.
func (h *Host) start(hash string) (*daemon.Process, error) {
	h.cfg.Progress("starting the container runtime")
	log, err := logfile.Open(h.cfg.logFile())
	if err != nil { // a full disk must not prevent containerd from starting
		h.cfg.Log.Warn("cannot open the container runtime's log; discarding its output", "err", err)
	}
	defer log.Close()
	argv := []string{h.cfg.binary("containerd"), "--config", h.cfg.configFile()}
	env := append(h.cfg.environ(os.Environ()), hashVariable+"="+hash)
	return daemon.Start(argv, env, log, log)
}

// environ derives containerd's environment from base:
//
//   - It adds the proxy settings.
//   - It removes the variables of the service manager and of the login session, which containerd outlives.
//   - It extends PATH, so that the CNI plugins find iptables.
//   - Unless GOGC is set, it sets GOGC to half of Go's default, so that the heap stays smaller.
func (c Config) environ(base []string) []string {
	base = c.Proxy.Environ(base)
	path := "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	var env []string
	if !slices.ContainsFunc(base, func(entry string) bool { return strings.HasPrefix(entry, "GOGC=") }) {
		env = append(env, "GOGC=50")
	}

	for _, entry := range base {
		name, value, _ := strings.Cut(entry, "=")
		switch name {
		case "NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "LISTEN_FDS", "LISTEN_PID", "LISTEN_FDNAMES", "XDG_RUNTIME_DIR", hashVariable:
			// The variable is dropped.
		case "PATH":
			path = value + ":" + path
		default:
			env = append(env, entry)
		}
	}
	return append(env, "PATH="+c.RuntimeDir+":"+path)
}

// findContainerd returns the running containerd processes that use this instance's configuration
// file. There are several only if agents raced.
func (c Config) findContainerd() ([]*daemon.Process, error) {
	return find(func(argv []string) bool {
		return filepath.Base(argv[0]) == "containerd" && hasFlag(argv, "--config", c.configFile())
	})
}

// findShims returns the running shims that use this instance's socket.
func (c Config) findShims() ([]*daemon.Process, error) {
	return find(func(argv []string) bool {
		return strings.HasPrefix(filepath.Base(argv[0]), "containerd-shim") && hasFlag(argv, "-address", c.socket())
	})
}
