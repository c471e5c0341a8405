package nodeview

import (
	"fmt"
	"io"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func printWorkloads(w io.Writer, workloads []control.Workload) error {
	grid := cli.NewGrid(w, "namespace", "workload", "ready", "state")
	for _, wl := range workloads {
		ready := fmt.Sprintf("%d/%d", wl.Ready, wl.Desired)
		if wl.Kind == "CronJob" {
			ready = ""
		}
		grid.Row(wl.Namespace, strings.ToLower(wl.Kind)+"/"+wl.Name, ready, wl.State)
	}
	return grid.Flush()
}

func printServices(w io.Writer, services []control.Service) error {
	grid := cli.NewGrid(w, "namespace", "service", "type", "endpoints", "addresses")
	for _, s := range services {
		grid.Row(s.Namespace, s.Name, s.Type, s.Endpoints, strings.Join(s.Addresses, " "))
	}
	return grid.Flush()
}
