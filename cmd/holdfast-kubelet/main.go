// Command holdfast-kubelet is "holdfast kubelet" in a program of its own, which takes
// less memory: no API server is in it.
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/holdfast-dev/holdfast/internal/cli/kubeletcmd"
)

func main() {
	cmd := kubeletcmd.New("holdfast-kubelet")
	cmd.SilenceUsage, cmd.SilenceErrors = true, true
	err := cmd.Execute()
	if err == nil {
		return
	}
	if !errors.Is(err, kubeletcmd.ErrSaid) {
		fmt.Fprintf(os.Stderr, "Error: %v\n", err)
	}
	os.Exit(1)
}
