// Command holdfast-provisioner is "holdfast provisioner" as a separate binary, which is smaller
// because it links neither the API server nor the kubelet.
package main

import (
	"os"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/goflags"
	"github.com/holdfast-dev/holdfast/internal/cli/provisionercmd"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func main() {
	name := "holdfast-provisioner"
	if os.Args[0] == lifecycle.ImageProgram {
		name = lifecycle.ImageProgram
	}
	cmd := provisionercmd.New(name)
	cmd.SilenceUsage = true
	cmd.SilenceErrors = true
	cmd.SetArgs(goflags.Normalize(os.Args[1:], cmd.LocalFlags()))
	if err := cmd.Execute(); err != nil {
		cli.PrintError(os.Stderr, err)
		os.Exit(1)
	}
}
