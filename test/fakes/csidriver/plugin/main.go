// Command plugin runs the fake CSI driver in its own process, like the node plugin in a real
// driver's pod, until it receives SIGTERM. Its data and CSI socket are in one directory and its
// registration socket in another.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/holdfast-dev/holdfast/test/fakes/csidriver"
)

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "plugin:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	name := flag.String("name", "", "driver name")
	dir := flag.String("dir", "", "directory for the driver's data and CSI socket")
	registry := flag.String("registry", "", "plugin registration directory")
	flag.Parse()
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	d := csidriver.New(csidriver.Config{Name: *name, Dir: *dir, Mount: true})
	if err := d.Run(ctx, *registry); err != nil {
		return err
	}
	if broken := d.Broken(); len(broken) > 0 {
		return fmt.Errorf("CSI specification violations: %q", broken)
	}
	return nil
}
