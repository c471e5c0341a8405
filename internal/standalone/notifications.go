package standalone

import (
	"context"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/notifier"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// newNotifier creates the sender of notifications and subscribes it to m. It returns nil if none are
// configured.
func newNotifier(env *environment, m *monitor.Monitor) *notifier.Notifier {
	settings := env.cfg.Notifications
	if len(settings.URLs) == 0 {
		return nil
	}
	runtimeDir, errRuntimeDir := runtimehost.FindRuntimeDir() // An error fails each message, and not the start of the node.
	n := notifier.New(notifier.Config{
		Node:       env.cfg.NodeName,
		URLs:       settings.URLs,
		ErrorsOnly: settings.ErrorsOnly,
		Send: func(ctx context.Context, url string, message notifier.Message) error {
			if errRuntimeDir != nil {
				return errRuntimeDir
			}
			return notifier.Send(ctx, filepath.Join(runtimeDir, notifier.BinaryName), url, message)
		},
		File:   env.in.Path("history", "notifications.json"),
		Report: env.status.Reporter("notifications", health.Node(env.cfg.NodeName)),
		Log:    env.logger("notifications"),
	})
	m.Subscribe(n.Observe)
	return n
}

// newHeartbeat creates the heartbeat and subscribes it to the monitor. It returns nil if none is
// configured.
func (n *node) newHeartbeat() *notifier.Heartbeat {
	settings := notifier.NewMonitor(n.cfg.Notifications)
	if settings.URL == "" {
		return nil
	}
	h := notifier.NewHeartbeat(notifier.HeartbeatConfig{
		Interval: settings.Interval,
		Beat: func(ctx context.Context, state notifier.State) error {
			state.Node = n.cfg.NodeName
			state.Version = version.Version
			state.Ready = n.isReady()
			state.Manifests = n.sources.manifestRevision()
			if n.backups != nil {
				state.SetLastBackup(n.backups.Report(nil).Last)
			}
			return settings.Beat(ctx, state)
		},
		BeatsAtChange: settings.Failures != "",
		Report:        n.status.Reporter("heartbeat", health.Node(n.cfg.NodeName)),
		Log:           n.logger("heartbeat"),
	})
	n.monitor.Subscribe(h.Observe)
	return h
}
