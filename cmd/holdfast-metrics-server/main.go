// Command holdfast-metrics-server is "holdfast metrics-server" as a separate binary for the
// container image. Without the node and the API server it uses far less memory.
package main

import (
	"os"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/metricscmd"
)

func main() {
	cmd := metricscmd.New("holdfast-metrics-server")
	cmd.SilenceUsage = true
	cmd.SilenceErrors = true
	if err := cmd.Execute(); err != nil {
		cli.PrintError(os.Stderr, err)
		os.Exit(1)
	}
}
