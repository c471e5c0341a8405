package standalone

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/notifier"
)

// newNotifier creates the sender of notifications and subscribes it to m. It returns nil if none are
// configured.
func newNotifier(env *environment, m *monitor.Monitor) (*notifier.Notifier, error) {
	settings := env.cfg.Notifications
	if !settings.IsSet() {
		return nil, nil //nolint:nilnil // there is none
	}
	var binary string
	if len(settings.URLs) > 0 {
		dir, err := runtimehost.FindRuntimeDir()
		if err != nil {
			return nil, fmt.Errorf("notifications: %w", err)
		}
		binary = filepath.Join(dir, notifier.BinaryName)
	}
	n := notifier.New(notifier.Config{
		Node:         env.cfg.NodeName,
		URLs:         settings.URLs,
		ErrorsOnly:   settings.ErrorsOnly,
		HeartbeatURL: settings.HeartbeatURL,
		Send: func(ctx context.Context, url string, message notifier.Message) error {
			return notifier.Send(ctx, binary, url, message)
		},
		Beat:   notifier.Beat,
		File:   env.in.Path("history", "notifications.json"),
		Report: env.status.Reporter("notifications", health.Node(env.cfg.NodeName)),
		Log:    env.logger("notifications"),
	})
	m.Subscribe(n.Observe)
	return n, nil
}
