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
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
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
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // interrupts a blocked read or write
	defer stop()
	// The request is the bare header of a frame of ttrpc, the shim's protocol: no payload, stream 1, type
	// request, no flags. The shim responds with an error, which shows that it is alive.
	header := []byte{0, 0, 0, 0, 0, 0, 0, 1, 1, 0}
	_, err = conn.Write(header)
	if err == nil {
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

// initPID returns the PID of a task's first process, or 0.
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

// shimResponds reports whether the shim that the sandboxes share responds. It finds the shim through the
// first sandbox that still exists.
func (c Config) shimResponds(ctx context.Context, sandboxes []string) bool {
	for _, id := range sandboxes {
		if socket := c.shimSocket(id); socket != "" {
			return ping(ctx, socket, joinTimeout) == nil
		}
	}
	return false
}

// pingAll pings the sockets in dir concurrently. It returns the paths of the sockets that are silent and
// of the sockets that refuse the connection.
func pingAll(ctx context.Context, dir string, timeout time.Duration) (silent, refused []string, err error) {
	sockets, err := names(dir)
	if err != nil {
		return nil, nil, err
	}

	results := make([]error, len(sockets))
	var pings sync.WaitGroup
	for i := range sockets {
		sockets[i] = filepath.Join(dir, sockets[i])
		pings.Go(func() { results[i] = ping(ctx, sockets[i], timeout) })
	}

	pings.Wait()
	for i, result := range results {
		switch {
		case errors.Is(result, context.DeadlineExceeded), errors.Is(result, syscall.EAGAIN): // EAGAIN means a full backlog
			silent = append(silent, sockets[i])
		case errors.Is(result, syscall.ECONNREFUSED):
			refused = append(refused, sockets[i])
		}
	}
	return silent, refused, ctx.Err()
}

// A socketReaper removes the sockets of shims that have exited. A shared shim never removes its own.
type socketReaper struct {
	suspects []string // the sockets that refused a connection in the last scan
}

// scan removes the sockets that refuse connections in two consecutive scans. One scan is not enough,
// because a new socket refuses connections until its shim listens.
func (r *socketReaper) scan(refused []string) error {
	previous := r.suspects
	r.suspects = nil
	var errs []error
	for _, path := range refused {
		if slices.Contains(previous, path) {
			errs = append(errs, filetree.Remove(path))
		} else {
			r.suspects = append(r.suspects, path)
		}
	}
	return errors.Join(errs...)
}
