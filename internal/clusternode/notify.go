package clusternode

import (
	"context"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/linux/sdnotify"
)

// notifier returns the component that reports to systemd. As upstream, the node is ready at once:
// the API server may be a static pod, or be started by a unit that waits for this one.
func (n *Node) notifier() *sdnotify.Notifier {
	ready := make(chan struct{})
	close(ready)
	// started is set once the kubelet has been healthy. Only the notifier's goroutine uses it.
	started := false
	cfg := n.cfg.Notify
	cfg.Ready = ready
	cfg.Log = n.log.With("component", "servicemanager")
	cfg.Status = func(context.Context) string { return fmt.Sprintf("%d pods", len(n.kubelet.Pods())) }
	cfg.Healthy = func(context.Context) error {
		err := n.kubelet.Healthy()
		if err == nil {
			started = true
		}
		if !started {
			return nil // the runtime has not responded yet, which a restart would not change
		}
		return err
	}
	return sdnotify.New(cfg)
}
