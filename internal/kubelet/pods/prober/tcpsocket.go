package prober

import (
	"context"
	"errors"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podconn"
)

// probeTCP runs a TCP probe, which succeeds if a connection can be established.
func (h *Handler) probeTCP(ctx context.Context, action *v1.TCPSocketAction, c *v1.Container, podIP string) (bool, string, error) {
	address, err := podconn.Address(action.Host, action.Port, c, podIP)
	if err != nil {
		return false, "", err
	}
	conn, err := podconn.Dial(ctx, address)
	if err != nil {
		if errors.Is(ctx.Err(), context.Canceled) {
			return false, "", ctx.Err()
		}
		return false, err.Error(), nil
	}
	_ = conn.Close() // only the connect matters
	return true, "", nil
}
