// Command holdfast-kubelet is "holdfast kubelet" as a separate binary, which uses less memory
// because it does not link the API server.
package main

import (
	"errors"
	"os"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/kubeletcmd"
)

func main() {
	cmd := kubeletcmd.New("holdfast-kubelet")
	cmd.SilenceUsage = true
	cmd.SilenceErrors = true
	err := cmd.Execute()
	if err == nil {
		return
	}
	if !errors.Is(err, kubeletcmd.ErrReported) {
		cli.PrintError(os.Stderr, err)
	}
	os.Exit(1)
}
