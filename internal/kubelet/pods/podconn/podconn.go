// Package podconn connects to a container's ports on behalf of its probes and lifecycle hooks.
//
// The connections come from the host's network, but the container controls the responses. A [Client] therefore
// sends no credentials of the node, uses no proxy, and follows no redirect to another host. Everything in the
// package is safe for concurrent use.
package podconn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/holdfast-dev/holdfast/internal/version"
)

// Address returns the host and port to connect to. An empty host means the pod's IP, and a port's name is looked up in c.
func Address(host string, port intstr.IntOrString, c *v1.Container, podIP string) (string, error) {
	if host == "" {
		host = podIP
	}
	if host == "" {
		return "", errors.New("the pod has no address yet")
	}

	number := port.IntVal
	if port.Type == intstr.String {
		i := slices.IndexFunc(c.Ports, func(p v1.ContainerPort) bool { return p.Name == port.StrVal })
		if i < 0 {
			return "", fmt.Errorf("port %q not found", port.StrVal)
		}
		number = c.Ports[i].ContainerPort
	}
	if number < 1 || number > 65535 {
		return "", fmt.Errorf("invalid port number: %d", number)
	}
	return net.JoinHostPort(host, strconv.Itoa(int(number))), nil
}

// Dial opens a TCP connection. It sets SO_LINGER to one second, as upstream's prober does (kubernetes/kubernetes#89898).
func Dial(ctx context.Context, address string) (net.Conn, error) {
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) {
			// Best effort: the connection works without it.
			_ = unix.SetsockoptLinger(int(fd), unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1, Linger: 1})
		})
	}}
	return dialer.DialContext(ctx, "tcp", address)
}

// UserAgent returns upstream's user agent for a purpose, such as kube-probe/1.37. Servers recognize the kubelet by it.
func UserAgent(purpose string) string {
	major, rest, _ := strings.Cut(strings.TrimPrefix(version.Kubernetes, "v"), ".")
	minor, _, _ := strings.Cut(rest, ".")
	return "kube-" + purpose + "/" + major + "." + minor
}
