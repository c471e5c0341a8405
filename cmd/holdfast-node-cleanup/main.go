// Command holdfast-node-cleanup is "holdfast node-cleanup" as a separate binary for its container
// image.
package main

import (
	"os"

	"github.com/holdfast-dev/holdfast/internal/cli/goflags"
	"github.com/holdfast-dev/holdfast/internal/cli/nodecleanupcmd"
)

func main() {
	cmd := nodecleanupcmd.New("holdfast-node-cleanup")
	cmd.SilenceUsage = true
	cmd.SetArgs(goflags.Normalize(os.Args[1:], cmd.Flags()))
	if cmd.Execute() != nil { // cobra has printed the error
		os.Exit(1)
	}
}
