package prober

import (
	"context"
	"errors"
	"net"
	"strconv"

	v1 "k8s.io/api/core/v1"
)

// probeTCP runs a TCP probe, which succeeds if a connection can be established.
func (h *Handler) probeTCP(ctx context.Context, action *v1.TCPSocketAction, c *v1.Container, podIP string) (bool, string, error) {
	host, err := hostOr(action.Host, podIP)
	if err != nil {
		return false, "", err
	}
	port, err := portOf(action.Port, c)
	if err != nil {
		return false, "", err
	}
	conn, err := dialer().DialContext(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(int(port))))
	if err != nil {
		if errors.Is(ctx.Err(), context.Canceled) {
			return false, "", ctx.Err()
		}
		return false, err.Error(), nil
	}
	_ = conn.Close() // only the connect matters
	return true, "", nil
}
