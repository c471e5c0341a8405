package runtimehost

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// joinTimeout is how long a shim may be silent before new pods avoid it.
const joinTimeout = 5 * time.Second

// ping waits for the shim at a socket to respond to a request. Connecting would not suffice: the
// kernel accepts connections for a stopped process.
func ping(ctx context.Context, socket string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	// A ttrpc frame header: no payload, stream 1, type request, no flags. The response is an error.
	header := []byte{0, 0, 0, 0, 0, 0, 0, 1, 1, 0}
	if _, err = conn.Write(header); err == nil {
		_, err = io.ReadFull(conn, header)
	}
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// shimSocket returns the socket of a task's shim, or "" if the task is gone.
func (c Config) shimSocket(task string) string {
	var bootstrap struct{ Address string }
	data, err := os.ReadFile(filepath.Join(c.bundle(criNamespace, task), "bootstrap.json"))
	if err != nil || json.Unmarshal(data, &bootstrap) != nil {
		return ""
	}
	return strings.TrimPrefix(bootstrap.Address, "unix://")
}

// initPID returns a task's first process, or 0.
func (c Config) initPID(task string) int {
	data, _ := os.ReadFile(filepath.Join(c.bundle(criNamespace, task), "init.pid"))
	pid, _ := strconv.Atoi(string(data))
	return pid
}

// shimPID returns the parent of a task's first process, which is its shim while that lives, or 0.
func (c Config) shimPID(task string) int {
	stat, _ := statOf(c.initPID(task))
	return stat.parent
}

// shimResponds reports whether the shim of some sandboxes responds. Some of them may be gone.
func (c Config) shimResponds(ctx context.Context, sandboxes []string) bool {
	for _, id := range sandboxes {
		if socket := c.shimSocket(id); socket != "" {
			return ping(ctx, socket, joinTimeout) == nil
		}
	}
	return false
}

// A socketReaper removes the sockets of shims that have exited. A shared shim never removes its own.
type socketReaper struct {
	dir      string
	suspects []string // the sockets that refused a connection in the last scan
}

// scan removes the sockets that refuse connections in two consecutive scans; a new one does so until
// its shim listens.
func (r *socketReaper) scan(ctx context.Context) error {
	previous := r.suspects
	r.suspects = nil
	sockets, err := names(r.dir)
	errs := []error{err}
	for _, name := range sockets {
		path := filepath.Join(r.dir, name)
		switch conn, err := new(net.Dialer).DialContext(ctx, "unix", path); {
		case err == nil:
			errs = append(errs, conn.Close())
		case !errors.Is(err, syscall.ECONNREFUSED):
		case slices.Contains(previous, name):
			errs = append(errs, os.RemoveAll(path))
		default:
			r.suspects = append(r.suspects, name)
		}
	}
	return errors.Join(errs...)
}
