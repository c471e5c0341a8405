// Command holdfast is a Kubernetes node in one binary.
package main

import (
	"context"
	"os"

	"github.com/holdfast-dev/holdfast/internal/cli/holdfastcmd"
	_ "github.com/holdfast-dev/holdfast/internal/cli/quickstart"         // postpones the first garbage collection
	_ "github.com/holdfast-dev/holdfast/internal/cli/quickstart/english" // skips kubectl's translations
)

func main() {
	os.Exit(holdfastcmd.Run(context.Background(), os.Args))
}
