package standalone

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/sdnotify"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/lastgood"
)

// progressInterval is how often a slow start reports what it is waiting for.
const progressInterval = 10 * time.Second

// announceReady signals once that the node is ready, and until then reports what blocks it. The
// node is ready when its components are and the kubelet has synced the pods of every source, by
// which time it has adopted the pods that were already running.
func (n *node) announceReady(ctx context.Context) error {
	pending := []<-chan struct{}{n.kubelet.Ready()}
	if n.runtime != nil {
		pending = append(pending, n.runtime.Ready())
	}
	unread := n.sources.firstReads()
	allSourcesKnown := true
	tick := time.NewTicker(progressInterval)
	defer tick.Stop()
	for len(pending)+len(unread) > 0 {
		// Only the first channel of each list is awaited. For an empty list, the nil channel blocks.
		var next <-chan struct{}
		var read <-chan bool
		if len(pending) > 0 {
			next = pending[0]
		}
		if len(unread) > 0 {
			read = unread[0]
		}
		select {
		case <-next:
			pending = pending[1:]
		case isKnown := <-read:
			unread = unread[1:]
			allSourcesKnown = allSourcesKnown && isKnown
			// The kubelet never reports Synced while the content of a source is unknown.
			if len(unread) == 0 && allSourcesKnown {
				pending = append(pending, n.kubelet.Synced())
			}
		case <-n.api.store.damaged:
			n.cfg.Progress(`the store is damaged; starting only static pods`)
			lastgood.EndAttempt(n.in) // The settings are not the cause of the failure.
			return idle(ctx)
		case <-tick.C:
			n.cfg.Progress("still waiting: " + blocker(n.report(ctx)))
		case <-ctx.Done():
			return nil
		}
	}

	if err := lastgood.Confirm(n.in); err != nil {
		n.log.Warn("cannot record the settings as good", "err", err)
	}
	close(n.ready)
	n.cfg.Ready(n.in)
	<-ctx.Done()
	return nil
}

func (n *node) isReady() bool {
	select {
	case <-n.ready:
		return true
	default:
		return false
	}
}

// newServiceManager creates the notifier of systemd.
func (n *node) newServiceManager() (*sdnotify.Notifier, error) {
	cfg, err := sdnotify.FromEnvironment()
	if err != nil {
		return nil, err
	}
	cfg.Ready = n.ready
	cfg.Degraded = n.api.store.damaged // holdfast-guard reads the error number
	cfg.Healthy = n.healthy
	cfg.Status = n.statusLine
	cfg.Log = n.logger("servicemanager")
	return sdnotify.New(cfg), nil
}

// healthy returns an error if the agent is stuck and a restart may help. A hanging runtime and a
// damaged store do not count.
func (n *node) healthy(ctx context.Context) error {
	if n.api.store.isDamaged() {
		return nil
	}
	if err := n.kubelet.Healthy(); err != nil {
		return err
	}
	if err := n.api.admin.CoreV1().RESTClient().Get().AbsPath("/livez").Do(ctx).Error(); err != nil {
		return fmt.Errorf("the API is unhealthy: %w", err)
	}
	return nil
}

// statusLine summarizes the report in one line, for systemd.
func (n *node) statusLine(ctx context.Context) string {
	r := n.report(ctx)
	if n.api.store.isDamaged() {
		return "the store is damaged, and only static pods start: see holdfast status"
	}
	return summarize(r, n.monitor.Current())
}

// summarize returns the status line of a node whose store is intact.
func summarize(r control.Report, current []health.Problem) string {
	if !r.Ready {
		return "starting: " + blocker(r)
	}
	readyPods := 0
	for _, p := range r.Pods {
		if p.Ready == p.Total {
			readyPods++
		}
	}
	line := fmt.Sprintf("%d of %d pods ready", readyPods, len(r.Pods))
	if problems, _ := health.Split(current); len(problems) > 0 {
		line += fmt.Sprintf(", %d problems: see holdfast status", len(problems))
	}
	return line
}
