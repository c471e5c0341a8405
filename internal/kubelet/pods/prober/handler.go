package prober

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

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
	exec  executor
	agent string // the User-Agent of HTTP and gRPC probes
	http  *http.Client
	h2c   *http.Client // for HTTP/2 without TLS
}

// NewHandler returns a Handler for a Kubernetes version such as v1.37.2. Its user agent is then
// kube-probe/1.37, which servers use to recognize probes.
func NewHandler(exec executor, version string) *Handler {
	return &Handler{exec: exec, agent: agent(version), http: httpClient(false), h2c: httpClient(true)}
}

func agent(version string) string {
	major, rest, _ := strings.Cut(strings.TrimPrefix(version, "v"), ".")
	minor, _, _ := strings.Cut(rest, ".")
	return "kube-probe/" + major + "." + minor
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
		return h.probeGRPC(ctx, probe.GRPC, podIP, timeout)
	default:
		return false, "", errors.New("the probe has no handler")
	}
}

// hostOr returns host, or the pod's IP if host is empty.
func hostOr(host, podIP string) (string, error) {
	switch {
	case host != "":
		return host, nil
	case podIP != "":
		return podIP, nil
	default:
		return "", errors.New("the pod has no address yet")
	}
}

// portOf resolves a port number or name.
func portOf(port intstr.IntOrString, c *v1.Container) (int32, error) {
	number := port.IntVal
	if port.Type == intstr.String {
		for _, p := range c.Ports {
			if p.Name == port.StrVal {
				return p.ContainerPort, nil
			}
		}
		return 0, fmt.Errorf("port %q not found", port.StrVal)
	}
	if number < 1 || number > 65535 {
		return 0, fmt.Errorf("invalid port number: %d", number)
	}
	return number, nil
}

// dialer returns a dialer that sets SO_LINGER to one second on each connection, as upstream's prober
// does (kubernetes/kubernetes#89898).
func dialer() *net.Dialer {
	return &net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) {
			// Best effort: the probe works without it.
			_ = unix.SetsockoptLinger(int(fd), unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1, Linger: 1})
		})
	}}
}
