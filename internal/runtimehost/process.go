package runtimehost

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/logfile"
	"github.com/holdfast-dev/holdfast/internal/linux/daemon"
)

// hashVariable is the environment variable that records the configuration hash of a running
// containerd.
const hashVariable = "HOLDFAST_CONTAINERD_HASH"

// adopt returns this instance's running containerd if it can be reused, or nil. It stops any other.
func (h *Host) adopt(ctx context.Context, hash string) (*daemon.Process, error) {
	found, err := h.cfg.findContainerd()
	if err != nil {
		return nil, err
	}
	var keep *daemon.Process
	for _, p := range found {
		why := h.whyReplace(ctx, p, hash)
		if why == "" && keep == nil {
			keep = p
			continue
		}
		h.cfg.Log.Info("replacing the running container runtime", "pid", p.PID, "reason", why)
		h.cfg.Progress("stopping the old container runtime")
		err := p.Stop(ctx, h.stopTimeout)
		p.Close()
		if err != nil {
			return nil, fmt.Errorf("stop the old containerd: %w", err)
		}
	}
	if keep != nil {
		h.cfg.Log.Info("adopted the running container runtime", "pid", keep.PID)
	}
	return keep, nil
}

// whyReplace returns the reason that the containerd p cannot be reused, or "".
func (h *Host) whyReplace(ctx context.Context, p *daemon.Process, hash string) string {
	environ, err := os.ReadFile(procPath(p.PID, "environ"))
	if err != nil {
		return err.Error()
	}
	if !slices.Contains(strings.Split(string(environ), "\x00"), hashVariable+"="+hash) {
		return "its configuration or binary has changed"
	}
	conn, err := h.connect()
	if err != nil {
		return err.Error()
	}
	err = awaitReady(ctx, conn, h.probeTimeout)
	if err := errors.Join(err, conn.Close()); err != nil {
		return "not responding: " + err.Error()
	}
	return ""
}

// start starts containerd in its own session, so that it outlives this process.
func (h *Host) start(hash string) (*daemon.Process, error) {
	h.cfg.Progress("starting the container runtime")
	log, err := logfile.Open(h.cfg.logFile())
	if err != nil { // a full disk must not keep containerd from starting
		h.cfg.Log.Warn("cannot open the container runtime's log; discarding its output", "err", err)
	}
	defer log.Close()
	argv := []string{h.cfg.binary("containerd"), "--config", h.cfg.configFile()}
	env := append(h.cfg.environ(os.Environ()), hashVariable+"="+hash)
	return daemon.Start(argv, env, log, log)
}

// environ derives containerd's environment from base. It adds the proxy settings, removes the
// variables of the service manager and of the login session, which containerd outlives, and extends
// PATH so that the CNI plugins find iptables. Unless GOGC is set, it halves the heap's headroom.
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
