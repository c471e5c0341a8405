package prober

import (
	"context"
	"errors"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podconn"
)

// purpose names probes in their user agent.
const purpose = "probe"

// maxOutput is the number of bytes of probe output that are retained.
const maxOutput = 10 << 10

// executor runs commands in containers. A command that exceeds timeout fails with
// context.DeadlineExceeded.
type executor interface {
	ExecSync(ctx context.Context, id string, cmd []string, timeout time.Duration) (stdout, stderr []byte, exitCode int32, err error)
}

// A Handler runs a single exec, HTTP, TCP or gRPC probe. Its failure messages appear in events and
// match the upstream kubelet's. It is safe for concurrent use.
type Handler struct {
	exec executor
	http *podconn.Client
}

// NewHandler returns a Handler that runs commands with exec.
func NewHandler(exec executor) *Handler {
	return &Handler{exec: exec, http: podconn.NewClient()}
}

// Probe probes a container once, within the probe's timeout. output is the cause of a failure, or a
// warning if ok is true. An error means that the probe could not run and the result is unknown.
func (h *Handler) Probe(ctx context.Context, probe *v1.Probe, c *v1.Container, containerID, podIP string) (ok bool, output string, err error) {
	timeout := time.Duration(max(probe.TimeoutSeconds, 1)) * time.Second
	if probe.Exec != nil {
		return h.probeExec(ctx, probe.Exec.Command, c, containerID, timeout)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	switch {
	case probe.HTTPGet != nil:
		return h.probeHTTP(ctx, probe.HTTPGet, c, podIP)
	case probe.TCPSocket != nil:
		return h.probeTCP(ctx, probe.TCPSocket, c, podIP)
	case probe.GRPC != nil:
		return h.probeGRPC(ctx, probe.GRPC, c, podIP, timeout)
	default:
		return false, "", errors.New("the probe has no handler")
	}
}
