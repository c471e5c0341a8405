// Command holdfast-node-cleanup is "holdfast node-cleanup" as a separate binary for its container
// image.
package main

import (
	"os"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/goflags"
	"github.com/holdfast-dev/holdfast/internal/cli/nodecleanupcmd"
)

func main() {
	cmd := nodecleanupcmd.New("holdfast-node-cleanup")
	cmd.SilenceUsage = true
	cmd.SilenceErrors = true
	cmd.SetArgs(goflags.Normalize(os.Args[1:], cmd.Flags()))
	if err := cmd.Execute(); err != nil {
		cli.PrintError(os.Stderr, err)
		os.Exit(1)
	}
}
