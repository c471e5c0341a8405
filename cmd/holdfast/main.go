// Command holdfast is a Kubernetes node in one binary.
package main

import (
	"context"
	"os"

	"github.com/holdfast-dev/holdfast/internal/cli/holdfastcmd"
)

func main() {
	os.Exit(holdfastcmd.Run(context.Background(), os.Args))
}
