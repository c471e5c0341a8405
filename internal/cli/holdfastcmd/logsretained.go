package holdfastcmd

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/podlogs"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/failedlogs"
)

// maxEarlierPods is how many other failed pods the logs command names.
const maxEarlierPods = 5

// retainedRuns returns the failed runs whose logs this host's node has retained. It returns none if
// config selects another cluster.
func retainedRuns(g *global, cmd *cobra.Command, config *rest.Config) []failedlogs.Run {
	in, err := g.open()
	if err != nil {
		return nil // this host has no node
	}
	own, err := in.AdminConfig()
	if err != nil {
		return nil
	}
	isOwnNode := own.Host == config.Host && bytes.Equal(own.CAData, config.CAData)
	if !isOwnNode {
		return nil
	}

	runs, err := failedlogs.List(in.FailedLogDir())
	if errors.Is(err, fs.ErrPermission) {
		err = errors.New("only root can read them: use sudo")
	}
	if err != nil {
		fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "Warning: cannot read the logs of pods that are gone: %v\n", err)
	}
	return runs
}

// printRetained prints retained logs, and says on standard error what they are.
func printRetained(cmd *cobra.Command, runs []failedlogs.Run, earlier []string, cfg podlogs.Config) error {
	stderr := cli.Escape(cmd.ErrOrStderr())
	for _, run := range runs {
		fmt.Fprintf(stderr, "Container %s of pod %s %s (%s). Its retained log:\n", run.Container, run.Pod, run.Cause, run.Ended.Local().Format(time.DateTime))
		if err := podlogs.ReadRetained(cmd.Context(), run, cfg); err != nil {
			return err
		}
	}
	if len(earlier) > 0 {
		fmt.Fprintf(stderr, "Earlier failed pods, whose logs you can show by name: %s\n", strings.Join(earlier[:min(len(earlier), maxEarlierPods)], ", "))
	}
	return nil
}
