package standalone

import (
	"context"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/notifier"
)

// newNotifier creates the sender of notifications and subscribes it to m. It returns nil if none are
// configured.
func newNotifier(env *environment, m *monitor.Monitor) *notifier.Notifier {
	settings := env.cfg.Notifications
	if !settings.IsSet() {
		return nil
	}
	var runtimeDir string
	var errSender error // it fails each message, and not the start
	if len(settings.URLs) > 0 {
		runtimeDir, errSender = runtimehost.FindRuntimeDir()
	}
	n := notifier.New(notifier.Config{
		Node:         env.cfg.NodeName,
		URLs:         settings.URLs,
		ErrorsOnly:   settings.ErrorsOnly,
		HeartbeatURL: settings.HeartbeatURL,
		Send: func(ctx context.Context, url string, message notifier.Message) error {
			if errSender != nil {
				return errSender
			}
			return notifier.Send(ctx, filepath.Join(runtimeDir, notifier.BinaryName), url, message)
		},
		Beat:   notifier.Beat,
		File:   env.in.Path("history", "notifications.json"),
		Report: env.status.Reporter("notifications", health.Node(env.cfg.NodeName)),
		Log:    env.logger("notifications"),
	})
	m.Subscribe(n.Observe)
	return n
}
