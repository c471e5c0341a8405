// Package nodeview prints a node's status, sources, manifest differences and doctor findings. It is
// separate from package cli so that the add-on binaries do not link manifest validation and gRPC.
package nodeview

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

// PrintReport writes a node's status, fitted to the terminal: its applications, its problems, and the rest.
func PrintReport(w io.Writer, r *control.Report, format cli.Format, now time.Time) error {
	if done, err := format.Data(w, r); done {
		return err
	}
	width := cli.Width(w)
	rowWidth := tableWidth(w, format)
	w = cli.Escape(w)
	switch {
	case r.Namespace != "" && r.Ready:
		fmt.Fprintf(w, "Node %s is ready. This is the status of namespace %s.\n", r.Node, r.Namespace)
	case r.Namespace != "":
		fmt.Fprintf(w, "Node %s is not ready. This is the status of namespace %s.\n", r.Node, r.Namespace)
	case r.PID == 0:
		fmt.Fprintf(w, "Node %s is not running (root directory %s).\n", r.Node, r.RootDir)
	case r.Stopping:
		fmt.Fprintf(w, "Node %s is stopping: process %d.\n", r.Node, r.PID)
	case r.Ready:
		fmt.Fprintf(w, "Node %s is ready: process %d, up %s.\n", r.Node, r.PID, cli.Age(r.Started, now))
	default:
		fmt.Fprintf(w, "Node %s is not ready: process %d, up %s.\n", r.Node, r.PID, cli.Age(r.Started, now))
	}
	if format == cli.Wide && r.Namespace == "" {
		fmt.Fprintf(w, "Version      %s\nInstance     %s\nRoot dir     %s\nManifests    %s\nAPI          %s\nKubeconfig   %s\n",
			r.Version, r.ID, r.RootDir, r.ManifestDir, strings.Join(append([]string{r.API}, r.APIOutside...), " "), r.Kubeconfig)
	}
	err := printSections(w, rowWidth, []section{
		{len(r.Applications) > 0, func(w io.Writer) error { return printApplications(w, appstatus.Summarize(r), format, now) }},
		{len(r.Downloads) > 0, func(w io.Writer) error { return printDownloads(w, r.Downloads, format) }},
	})
	if err != nil {
		return err
	}
	printStoppedWorkloads(w, r.Applications, width)
	printMerges(w, r.Applications, now.Add(-mergeNotice), width, now)
	printVerdict(w, r, format, width, now)

	apps := appstatus.AsShown(r, r.Applications)
	if format != cli.Wide {
		r = abridged(*r)
	}
	repository := slices.IndexFunc(r.Sources, func(s control.Source) bool { return s.Repository != nil })
	return printSections(w, rowWidth, []section{
		{len(r.Workloads) > 0, func(w io.Writer) error { return printWorkloads(w, r.Workloads) }},
		{len(r.Services) > 0, func(w io.Writer) error { return printServices(w, r.Services) }},
		{len(r.Pods) > 0, func(w io.Writer) error { return printPods(w, r.Pods, format, now) }},
		{r.Backups != nil, func(w io.Writer) error { return printBackups(w, r.Backups, now) }},
		{len(r.Components) > 0, func(w io.Writer) error { return printComponents(w, r.Components, r.Problems, now) }},
		{len(r.Sources) > 0, func(w io.Writer) error { return printSources(w, r.Sources, now) }},
		{repository >= 0, func(w io.Writer) error {
			printRevisions(w, r.Sources[repository], apps, now)
			return nil
		}},
		{len(r.Images) > 0, func(w io.Writer) error { return printImages(w, r.Images) }},
		{len(r.Certificates) > 0 && format == cli.Wide, func(w io.Writer) error { return printCertificates(w, r.Certificates) }},
	})
}

// abridged returns a report without what the rows of the applications summarize, and without the
// components, sources and image archives that work. It mentions backups only while one runs.
func abridged(r control.Report) *control.Report {
	r.Workloads, r.Services, r.Pods = appstatus.Unowned(&r)
	r.Components = slices.DeleteFunc(slices.Clone(r.Components), func(c control.Component) bool {
		return c.State == control.Running || c.State == control.External
	})
	r.Sources = slices.DeleteFunc(slices.Clone(r.Sources), func(s control.Source) bool { return s.State == control.SourceOK })
	r.Images = slices.DeleteFunc(slices.Clone(r.Images), func(i control.Image) bool { return i.State == "imported" })
	if r.Backups != nil && r.Backups.Running {
		r.Backups = new(*r.Backups)
		r.Backups.Volumes = nil
	} else {
		r.Backups = nil
	}
	return &r
}

// A section is a table that is left out if it has no rows.
type section struct {
	shown bool
	print func(io.Writer) error
}

// printSections writes each section after a blank line, and cuts its lines to width.
func printSections(w io.Writer, width int, sections []section) error {
	var text strings.Builder
	for _, s := range sections {
		if !s.shown {
			continue
		}
		text.WriteString("\n")
		if err := s.print(&text); err != nil {
			return err
		}
	}
	_, err := io.WriteString(w, cli.Truncate(text.String(), width))
	return err
}

func printBackups(w io.Writer, b *control.Backups, now time.Time) error {
	if b.Repository == "" {
		return printVolumeBackups(w, b.Volumes, now)
	}
	node := control.VolumeBackup{Name: "the node", Last: b.Last, Mode: "in " + b.Repository + ", last checked " + ago(b.Checked, now)}
	if b.Running {
		node.Mode = "running; " + node.Mode
	}
	return printVolumeBackups(w, append([]control.VolumeBackup{node}, b.Volumes...), now)
}

func printVolumeBackups(w io.Writer, volumes []control.VolumeBackup, now time.Time) error {
	grid := cli.NewGrid(w, "backup of", "last good", "how")
	for _, v := range volumes {
		how := v.Mode
		if v.Source != "" {
			how += " (" + v.Source + ")"
		}
		grid.Row(v.Name, ago(v.Last, now), how)
	}
	return grid.Flush()
}

func ago(t, now time.Time) string {
	if t.IsZero() {
		return "never"
	}
	// A time in the future means that the clock was wrong then, or is wrong now.
	if t.After(now.Add(time.Second)) {
		return t.Local().Format(time.DateTime) + " (in the future)"
	}
	return cli.Age(t, now) + " ago"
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

// printComponents writes the table of components. It leaves out a message that one of the problems
// repeats.
func printComponents(w io.Writer, components []control.Component, problems []health.Problem, now time.Time) error {
	grid := cli.NewGrid(w, "component", "state", "since", "message")
	for _, p := range components {
		isRepeated := slices.ContainsFunc(problems, func(q health.Problem) bool { return strings.Contains(q.Message, p.Message) })
		if isRepeated && p.State == control.Failing {
			p.Message = ""
		}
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
