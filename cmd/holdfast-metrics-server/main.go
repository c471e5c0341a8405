// Command holdfast-metrics-server is "holdfast metrics-server" in a program of its own, for
// the container image: without the node and the API server it takes far less memory.
package main

import (
	"fmt"
	"os"

	"github.com/holdfast-dev/holdfast/internal/cli/metricscmd"
)

func main() {
	cmd := metricscmd.New("holdfast-metrics-server")
	cmd.SilenceUsage, cmd.SilenceErrors = true, true
	if err := cmd.Execute(); err != nil {
		fmt.Fprintf(os.Stderr, "Error: %v\n", err)
		os.Exit(1)
	}
}
