// Command holdfast-provisioner is "holdfast provisioner" in a program of its own,
// which is smaller: no API server or kubelet is in it.
package main

import (
	"fmt"
	"os"

	"github.com/holdfast-dev/holdfast/internal/cli/goflags"
	"github.com/holdfast-dev/holdfast/internal/cli/provisionercmd"
)

func main() {
	cmd := provisionercmd.New("holdfast-provisioner")
	cmd.SilenceUsage, cmd.SilenceErrors = true, true
	cmd.SetArgs(goflags.Normalize(os.Args[1:], cmd.LocalFlags()))
	if err := cmd.Execute(); err != nil {
		fmt.Fprintf(os.Stderr, "Error: %v\n", err)
		os.Exit(1)
	}
}
