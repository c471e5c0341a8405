// Command plugin runs the fake device plugin in its own process until it receives SIGTERM.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/holdfast-dev/holdfast/test/fakes/deviceplugin"
)

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "plugin:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	dir := flag.String("dir", "", "device plugin directory, which contains kubelet.sock")
	resource := flag.String("resource", "", "resource name")
	devices := flag.String("devices", "", "comma-separated device IDs")
	flag.Parse()
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	return deviceplugin.New(deviceplugin.Config{Dir: *dir, Resource: *resource, Devices: strings.Split(*devices, ",")}).Run(ctx)
}
