package nodeclient

import (
	"context"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const (
	// maxAddresses bounds the addresses that are tried, because an untrusted kubelet controls the list.
	maxAddresses = 16
	// These bound the backoff between attempts to return to a preferred address.
	initialReturnBackoff = 30 * time.Second
	maxReturnBackoff     = 5 * time.Minute
)

// addresses returns the host:port pairs of a node in the order of preference.
func (cfg *Config) addresses(t *store.Target) []string {
	port := strconv.Itoa(cfg.Port)
	if cfg.UseNodeStatusPort && t.Port != 0 {
		port = strconv.Itoa(t.Port)
	}
	var list []string
	add := func(host string) {
		if address := net.JoinHostPort(host, port); host != "" && !slices.Contains(list, address) {
			list = append(list, address)
		}
	}
	for _, kind := range cfg.AddressTypes {
		for _, a := range t.Addresses {
			if a.Type == kind && len(list) < maxAddresses {
				add(a.Address)
			}
		}
	}

	if t.Name == cfg.LocalNode {
		add("127.0.0.1")
	}
	return list
}

// connect tries the address that worked last, and then the others in order. If all fail, it returns
// the failure of the attempt that got furthest.
func (c *Client) connect(ctx context.Context, k *kubelet) error {
	addresses := k.addresses
	if i := slices.Index(addresses, k.address); i > 0 {
		addresses = slices.Concat(addresses[i:i+1], addresses[:i], addresses[i+1:])
	}
	return c.connectToAny(ctx, k, addresses)
}

// connectToAny replaces the node's connection with one to the first address that works.
func (c *Client) connectToAny(ctx context.Context, k *kubelet, addresses []string) error {
	var furthest *v1alpha1.Failure
	for i, address := range addresses {
		conn, err := c.connectTo(ctx, k.target, address, len(addresses)-i)
		if err == nil {
			c.adopt(k, conn)
			return nil
		}
		if f := explain(address, err); furthest == nil || connectProgress(f.Reason) > connectProgress(furthest.Reason) {
			furthest = f
		}
	}
	if furthest == nil {
		return failure(v1alpha1.NoAddress, "the node has no address of the types %v", c.cfg.AddressTypes)
	}
	return furthest
}

// adopt makes conn the node's connection. If the address has changed, it restarts the backoff of
// returnToPreferred.
func (c *Client) adopt(k *kubelet, conn *conn) {
	k.disconnect()
	k.conn = conn
	k.certificateRequested = conn.certificateRequested
	if conn.address == k.address {
		return
	}
	if k.address != "" {
		c.cfg.Log.Info("scraping a node at another address", "node", k.target.Name, "from", k.address, "to", conn.address)
	}
	k.address = conn.address
	k.returnAttempts = 1
	k.returnDue = time.Now().Add(initialReturnBackoff)
}

// returnToPreferred occasionally tries the addresses that are preferred to the one in use. It takes
// at most a third of the remaining time, and a failure leaves the connection as it is.
func (c *Client) returnToPreferred(ctx context.Context, k *kubelet) {
	i := slices.Index(k.addresses, k.address)
	if i <= 0 || time.Now().Before(k.returnDue) {
		return
	}
	ctx, cancel := withShare(ctx, 3)
	defer cancel()
	k.returnAttempts++
	k.returnDue = time.Now().Add(retry.Backoff(k.returnAttempts, initialReturnBackoff, maxReturnBackoff))
	if err := c.connectToAny(ctx, k, k.addresses[:i]); err != nil {
		c.cfg.Log.Debug("cannot return to a preferred address", "node", k.target.Name, "err", err)
	}
}

// withShare returns a context with one nth of the time that ctx has left.
func withShare(ctx context.Context, n int) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		return context.WithTimeout(ctx, time.Until(deadline)/time.Duration(n))
	}
	return context.WithCancel(ctx)
}
