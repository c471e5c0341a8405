package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/notifier"
	"github.com/holdfast-dev/holdfast/internal/version"
)

func newNotify(g *global) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "notify",
		Short: "Test the node's notifications",
		Long: `The node sends a message when a problem begins or ends, to the services that the
section "notifications" of its configuration names.`,
		Example: "  holdfast notify test",
		Args:    cli.NoCommand,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	var config string
	test := &cobra.Command{
		Use:   "test",
		Short: "Send a test message to each service, and one heartbeat",
		Long: `Sends a test message to each URL with which the node was last started, and
requests its heartbeat URL once. The exit code is 1 if any of them fails.`,
		Example: `  holdfast notify test
  holdfast notify test --config node.yaml   # before the node uses that file`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := notifyConfig(g, config)
			if err != nil {
				return err
			}
			return testNotifications(cmd.Context(), cli.Escape(cmd.OutOrStdout()), cfg)
		},
	}
	test.Flags().StringVar(&config, "config", "", "configuration file to take the URLs from")
	cmd.AddCommand(test)
	return cmd
}

// notifyConfig returns the configuration in file, or else that of the node's last start.
func notifyConfig(g *global, file string) (nodeconfig.Config, error) {
	if file != "" {
		cfg, err := nodeconfig.Load(file)
		if err != nil {
			return cfg, err
		}
		return cfg.Complete()
	}
	in, err := g.open()
	if err != nil {
		return nodeconfig.Config{}, err
	}
	return nodeconfig.LoadSaved(in)
}

func testNotifications(ctx context.Context, out io.Writer, cfg nodeconfig.Config) error {
	settings := cfg.Notifications
	if !settings.IsSet() {
		return errors.New(`no notifications are configured: set notifications.urls in the configuration file, and run "holdfast restart"`)
	}
	dir, err := runtimehost.FindRuntimeDir()
	if err != nil {
		return err
	}
	var failure error
	attempt := func(name string, send func() error) {
		fmt.Fprintf(out, "%s: ", name)
		if err := send(); err != nil {
			fmt.Fprintln(out, err)
			failure = &exitError{code: exitFailed}
			return
		}
		fmt.Fprintln(out, "sent")
	}
	message := notifier.Message{Title: "Holdfast " + cfg.NodeName + ": test", Text: "Notifications of node " + cfg.NodeName + " work."}
	for _, r := range notifier.Recipients(settings.URLs) {
		attempt(r.Name, func() error { return notifier.Send(ctx, filepath.Join(dir, notifier.BinaryName), r.URL, message) })
	}
	if settings.HeartbeatURL != "" {
		state := notifier.State{Node: cfg.NodeName, Version: version.Version, Test: true}
		attempt(notifier.HeartbeatName, func() error { return notifier.NewMonitor(settings).Beat(ctx, state) })
	}
	return failure
}
