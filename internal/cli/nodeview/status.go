// Package nodeview prints a node's status, sources, manifest differences and doctor findings. It is
// separate from package cli so that the add-on binaries do not link manifest validation and gRPC.
package nodeview

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// PrintReport writes a node's status.
func PrintReport(w io.Writer, r *control.Report, format cli.Format, now time.Time) error {
	if done, err := format.Data(w, r); done {
		return err
	}
	w = cli.Escape(w)
	switch {
	case r.PID == 0:
		fmt.Fprintf(w, "Node %s is not running (root directory %s).\n", r.Node, r.RootDir)
	case r.Stopping:
		fmt.Fprintf(w, "Node %s is stopping: process %d.\n", r.Node, r.PID)
	case r.Ready:
		fmt.Fprintf(w, "Node %s is ready: process %d, up %s.\n", r.Node, r.PID, cli.Age(r.Started, now))
	default:
		fmt.Fprintf(w, "Node %s is not ready: process %d, up %s.\n", r.Node, r.PID, cli.Age(r.Started, now))
	}
	if format == cli.Wide {
		fmt.Fprintf(w, "Version      %s\nInstance     %s\nRoot dir     %s\nManifests    %s\nAPI          %s\nKubeconfig   %s\n",
			r.Version, r.ID, r.RootDir, r.ManifestDir, strings.Join(append([]string{r.API}, r.APIOutside...), " "), r.Kubeconfig)
	}
	if format == cli.Wide && len(r.Certificates) > 0 {
		fmt.Fprintln(w)
		if err := printCertificates(w, r.Certificates); err != nil {
			return err
		}
	}
	if len(r.Components) > 0 {
		fmt.Fprintln(w)
		if err := printComponents(w, r.Components, now); err != nil {
			return err
		}
	}
	if len(r.Sources) > 0 {
		fmt.Fprintln(w)
		if err := printSources(w, r.Sources, now); err != nil {
			return err
		}
	}
	if len(r.Workloads) > 0 {
		fmt.Fprintln(w)
		if err := printWorkloads(w, r.Workloads); err != nil {
			return err
		}
	}
	if len(r.Services) > 0 {
		fmt.Fprintln(w)
		if err := printServices(w, r.Services); err != nil {
			return err
		}
	}
	if len(r.Pods) > 0 {
		fmt.Fprintln(w)
		if err := printPods(w, r.Pods, format, now); err != nil {
			return err
		}
	}
	if len(r.Images) > 0 {
		fmt.Fprintln(w)
		if err := printImages(w, r.Images); err != nil {
			return err
		}
	}
	if len(r.Warnings) > 0 {
		fmt.Fprintln(w, "\nWarnings:")
		for _, warning := range r.Warnings {
			printProblem(w, warning, now)
		}
	}
	switch {
	case len(r.Problems) > 0, r.Ready && len(r.Warnings) == 0:
		printProblems(w, r.Problems, now)
	case r.Ready:
		fmt.Fprintln(w, "\nNothing is wrong apart from these warnings.")
	}
	return nil
}

func printCertificates(w io.Writer, certificates []control.Certificate) error {
	grid := cli.NewGrid(w, "certificate", "expires", "file")
	for _, c := range certificates {
		expires := "never"
		if !c.Expires.IsZero() {
			expires = c.Expires.UTC().Format(time.DateOnly)
		}
		grid.Row(c.Name, expires, c.File)
	}
	return grid.Flush()
}

func printComponents(w io.Writer, components []control.Component, now time.Time) error {
	grid := cli.NewGrid(w, "component", "state", "since", "message")
	for _, p := range components {
		grid.Row(p.Name, p.State, cli.Age(p.Since, now), p.Message)
	}
	return grid.Flush()
}

func printPods(w io.Writer, pods []control.Pod, format cli.Format, now time.Time) error {
	headers := []string{"namespace", "pod", "source", "ready", "status", "restarts", "age"}
	if format == cli.Wide {
		headers = append(headers, "ip", "message")
	}
	grid := cli.NewGrid(w, headers...)
	for _, p := range pods {
		status := p.Phase
		if p.Reason != "" {
			status = p.Reason
		}
		row := []any{p.Namespace, p.Name, p.Source, fmt.Sprintf("%d/%d", p.Ready, p.Total), status, p.Restarts, cli.Age(p.Started, now)}
		if format == cli.Wide {
			row = append(row, p.IP, p.Message)
		}
		grid.Row(row...)
	}
	return grid.Flush()
}

func printImages(w io.Writer, images []control.Image) error {
	grid := cli.NewGrid(w, "image archive", "state", "images")
	for _, i := range images {
		grid.Row(i.File, i.State, strings.Join(i.Names, " "))
	}
	return grid.Flush()
}

func printProblems(w io.Writer, problems []health.Problem, now time.Time) {
	if len(problems) == 0 {
		fmt.Fprintln(w, "\nNothing is wrong.")
		return
	}
	fmt.Fprintln(w, "\nProblems:")
	for _, f := range problems {
		printProblem(w, f, now)
	}
}

// ProblemLine formats a problem on one line: location, object, field, message.
func ProblemLine(f health.Problem) string {
	var parts []string
	switch {
	case f.File != "" && f.Line > 0:
		parts = append(parts, fmt.Sprintf("%s:%d", f.File, f.Line))
	case f.File != "":
		parts = append(parts, f.File)
	}
	for _, s := range []string{f.Object.String(), f.Field, f.Message} {
		if s != "" {
			parts = append(parts, s)
		}
	}
	return cli.Visible(strings.Join(parts, ": "))
}
