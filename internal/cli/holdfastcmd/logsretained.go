package holdfastcmd

import (
	"bytes"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/podlogs"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// ownNode returns this host's node, or nil if config selects another cluster.
func ownNode(g *global, config *rest.Config) *instance.Instance {
	in, err := g.open()
	if err != nil {
		return nil // this host has no node
	}
	own, err := in.AdminConfig()
	if err != nil || own.Host != config.Host || !bytes.Equal(own.CAData, config.CAData) {
		return nil
	}
	return in
}

// readJournal returns a node's journal of exits, and whether this user may read the node's log files.
func readJournal(cmd *cobra.Command, in *instance.Instance) (_ []journal.Exit, permitted bool) {
	var exits []journal.Exit
	err := in.CheckAccess()
	if permitted = err == nil; permitted {
		exits, err = journal.List(in.JournalDir())
	}
	if err != nil {
		fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "Warning: cannot read the logs of earlier runs: %v\n", err)
	}
	return exits, permitted
}

// printRetained prints retained logs, and says on standard error what they are.
func printRetained(cmd *cobra.Command, runs []journal.Exit, earlier []string, cfg podlogs.Config) error {
	stderr := cli.Escape(cmd.ErrOrStderr())
	for _, run := range runs {
		fmt.Fprintf(stderr, "Container %s of pod %s %s (%s). Its retained log:\n", run.Container, run.Pod, run.Cause, run.Ended.Local().Format(time.DateTime))
		if err := (podlogs.History{Exits: []journal.Exit{run}}).Read(cmd.Context(), cfg); err != nil {
			return err
		}
	}
	if len(earlier) > 0 {
		fmt.Fprintf(stderr, "Earlier failed pods, whose logs you can show by name: %s\n", brief.List(earlier, ", "))
	}
	return nil
}
