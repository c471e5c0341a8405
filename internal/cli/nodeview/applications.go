package nodeview

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

// shortHash is the length to which commits and digests are abbreviated.
const shortHash = 12

// printApplications writes a row for each application. If those would not fit on a screen, it counts the applications
// that are good and ready, and have no gap in their backups.
func printApplications(w io.Writer, apps []appstatus.Summary, format cli.Format, now time.Time) error {
	if len(apps) <= cli.MaxRows || format == cli.Wide {
		return printApplicationRows(w, apps, format, now)
	}

	var others []appstatus.Summary
	var good []string
	for _, app := range apps {
		if app.RowState() == appstatus.Good && !app.Backup.Incomplete {
			good = append(good, app.Name)
		} else {
			others = append(others, app)
		}
	}
	if len(others) > 0 {
		if err := printApplicationRows(w, others, format, now); err != nil {
			return err
		}
	}
	printGood(w, good)
	return nil
}

// printGood writes one line for many applications that are good.
func printGood(w io.Writer, names []string) {
	if len(names) > 0 {
		fmt.Fprintf(w, "Good: %s, which -o wide lists (%s)\n", count(len(names), "application"), cli.Visible(brief.List(names, ", ")))
	}
}

func printApplicationRows(w io.Writer, apps []appstatus.Summary, format cli.Format, now time.Time) error {
	grid := cli.NewGrid(w, "application", "state", "ready", "revision", "backup", "address")
	for _, app := range apps {
		var ready, revision string
		if app.Desired > 0 {
			ready = fmt.Sprintf("%d/%d", app.Ready, app.Desired)
		}
		if app.Revision > 0 {
			revision = strconv.Itoa(app.Revision)
		}
		address := strings.Join(app.Addresses, " ")
		if len(app.Addresses) > 1 && format != cli.Wide {
			address = fmt.Sprintf("%s +%d", app.Addresses[0], len(app.Addresses)-1)
		}
		grid.Row(app.Name, app.RowState(), ready, revision, backupAge(app.Backup, now), address)
	}
	return grid.Flush()
}

func backupAge(b appstatus.Backup, now time.Time) string {
	switch {
	case b.Unknown:
		return "unknown"
	case b.Oldest.IsZero() && b.Incomplete:
		return "none"
	case b.Oldest.IsZero():
		return ""
	case b.Incomplete:
		return ago(b.Oldest, now) + " (partial)"
	default:
		return ago(b.Oldest, now)
	}
}

// PrintApplication writes the status of one application.
func PrintApplication(w io.Writer, d appstatus.Details, format cli.Format, now time.Time) error {
	if done, err := format.Data(w, d); done {
		return err
	}
	width := cli.Width(w)
	rowWidth := tableWidth(w, format)
	w = cli.Escape(w)
	if err := printApplications(w, []appstatus.Summary{d.Summary()}, cli.Wide, now); err != nil {
		return err
	}

	fmt.Fprintln(w)
	field := func(name string, values ...string) {
		const indent = "          "
		if text := strings.Join(values, " "); text != "" {
			fmt.Fprintln(w, cli.Wrap(fmt.Sprintf("%-*s%s", len(indent), name, cli.Visible(text)), indent, width))
		}
	}
	app := d.Application
	if len(d.Problems) == 0 { // A problem would repeat the cause.
		field("Cause", app.Message)
	}
	if app.RenameOf != "" && app.State == appstatus.OnTrial { // In the other states, a remedy says so.
		field("Change", "taken as a rename of application "+app.RenameOf+", which a rollback would restore")
	}
	field("Files", app.Files...)
	for _, f := range d.Ignored {
		field("Ignored", f.File+":", f.Reason)
	}
	for _, revision := range app.History {
		if revision.Number == app.Revision {
			field("Commit", abbreviate(revision.Commit, format))
			field("Images", imageList(revision.Images, format))
		}
	}
	field("Volumes", slices.Concat(app.Claims, app.HostPaths)...)
	if app.Stopped {
		field("Stopped", "until "+shellword.Command("holdfast start", app.Name).Quoted())
	}
	for _, workload := range app.StoppedWorkloads {
		field("Stopped", workload.String()+", until "+shellword.Command("holdfast start", app.Name).Quoted())
	}
	if app.State == appstatus.Paused && app.Message == "" && len(app.StoppedWorkloads) == 0 { // With a message, it is being stopped.
		field("Paused", "until "+shellword.Command("holdfast resume", app.Name).Quoted())
	}
	printMerges(w, []control.Application{app}, now.Add(-mergeNotice), width, now)

	printProblems(w, "Problems:", d.Problems, format, width, now)
	printProblems(w, "Warnings:", d.Warnings, format, width, now)
	printProblems(w, "Silenced:", d.Silenced, format, width, now)
	return printSections(w, rowWidth, []section{
		{len(d.Downloads) > 0, func(w io.Writer) error { return printDownloads(w, d.Downloads, format) }},
		{len(d.Workloads) > 0, func(w io.Writer) error { return printWorkloads(w, d.Workloads) }},
		{len(d.Services) > 0, func(w io.Writer) error { return printServices(w, d.Services) }},
		{len(d.Pods) > 0, func(w io.Writer) error { return printPods(w, d.Pods, format, now) }},
		{len(d.Backups) > 0, func(w io.Writer) error { return printVolumeBackups(w, d.Backups, now) }},
	})
}

// PrintHistory writes the revisions of an application, the oldest first, and why some have failed.
func PrintHistory(w io.Writer, app control.Application, format cli.Format, now time.Time) error {
	if done, err := format.Data(w, append([]control.Revision{}, app.History...)); done {
		return err
	}
	if len(app.History) == 0 {
		_, err := fmt.Fprintf(w, "No revision of %s has been applied.\n", cli.Visible(app.Name))
		return err
	}

	var causes []string
	grid := cli.NewGrid(w, "revision", "time", "commit", "outcome", "images")
	for _, r := range app.History {
		number := strconv.Itoa(r.Number)
		if r.Number == app.Revision {
			number += " (applied)"
		}
		grid.Row(number, r.Time.Local().Format("2006-01-02 15:04"), abbreviate(r.Commit, format), r.Outcome, imageList(r.Images, format))
		if r.Message != "" {
			causes = append(causes, cli.Wrap(fmt.Sprintf("Revision %d: %s", r.Number, cli.Visible(r.Message)), "  ", cli.Width(w)))
		}
	}
	if err := grid.Flush(); err != nil {
		return err
	}
	if len(causes) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(causes, "\n"))
	}
	printMerges(w, []control.Application{app}, app.History[0].Time, cli.Width(w), now)
	return nil
}

// mergeNotice is how long the commands other than "holdfast history" mention that applications have become one.
const mergeNotice = 24 * time.Hour

// printMerges says which applications have become part of others since a time.
func printMerges(w io.Writer, apps []control.Application, since time.Time, width int, now time.Time) {
	for _, app := range apps {
		var names []string
		for _, m := range app.Merges {
			if !m.Time.Before(since) {
				names = append(names, m.Application)
			}
		}
		if len(names) > 0 {
			text := fmt.Sprintf("The files of %s moved into the application %s %s, and are now applied and rolled back with it. Their earlier revisions are gone.",
				strings.Join(names, " and "), app.Name, ago(app.Merges[len(app.Merges)-1].Time, now))
			fmt.Fprintf(w, "\n%s\n", cli.Wrap(cli.Visible(text), "", width))
		}
	}
}

// printStoppedWorkloads explains the applications that are paused because a workload is stopped.
func printStoppedWorkloads(w io.Writer, apps []control.Application, width int) {
	for _, app := range apps {
		var names []string
		for _, workload := range app.StoppedWorkloads {
			names = append(names, workload.String())
		}
		if len(names) > 0 {
			text := fmt.Sprintf("%s is paused, because you have stopped %s.", app.Name, strings.Join(names, " and "))
			fmt.Fprintf(w, "\n%s\n", cli.Wrap(cli.Visible(text), "", width))
		}
	}
}

// An Update is a tag of an application that has moved.
type Update struct {
	Application string `json:"application"`
	control.ImageUpdate
}

// PrintUpdates writes the tags that have moved. It writes no table without a row.
func PrintUpdates(w io.Writer, updates []Update, format cli.Format) error {
	if done, err := format.Data(w, append([]Update{}, updates...)); done || len(updates) == 0 {
		return err
	}
	grid := cli.NewGrid(w, "application", "image", "from", "to")
	for _, u := range updates {
		grid.Row(u.Application, u.Image, abbreviate(u.From, format), abbreviate(u.To, format))
	}
	return grid.Flush()
}

// PrintOutcomes writes the state of each application and workload, and the problems that explain a failure.
func PrintOutcomes(w io.Writer, apps []control.Application, workloads []control.Workload, problems []health.Problem, format cli.Format, now time.Time) error {
	if done, err := format.Data(w, struct {
		Applications []control.Application `json:"applications"`
		Workloads    []control.Workload    `json:"workloads,omitempty"`
		Problems     []health.Problem      `json:"faults"`
	}{append([]control.Application{}, apps...), workloads, append([]health.Problem{}, problems...)}); done {
		return err
	}
	width := cli.Width(w)
	w = cli.Escape(w)
	var good []string
	for _, app := range apps {
		if len(apps) > cli.MaxRows && format != cli.Wide && app.State == appstatus.Good && app.Message == "" {
			good = append(good, app.Name)
			continue
		}
		isOwn := func(p health.Problem) bool {
			return slices.Contains(app.Files, p.File) || p.Object == control.ApplicationObject(app.Name)
		}
		if slices.ContainsFunc(problems, isOwn) {
			app.Message = "" // The problem repeats it.
		}
		fmt.Fprintln(w, cli.Wrap(outcomeLine(app), "  ", width))
	}
	printGood(w, good)
	for _, workload := range workloads {
		fmt.Fprintf(w, "%s is %s\n", workload.Object(), workload.State)
	}
	printStoppedWorkloads(w, apps, width)
	printMerges(w, apps, now.Add(-mergeNotice), width, now)
	printProblems(w, "Problems:", problems, format, width, now)
	return nil
}

func outcomeLine(app control.Application) string {
	line := app.Name + " is " + app.State
	if app.Revision > 0 {
		line += fmt.Sprintf(" at revision %d", app.Revision)
	}
	if app.Message != "" {
		line += ": " + app.Message
	}
	return cli.Visible(line)
}

func imageList(images []string, format cli.Format) string {
	short := slices.Clone(images)
	for i, image := range images {
		if name, digest, ok := strings.Cut(image, "@"); ok {
			short[i] = name + "@" + abbreviate(digest, format)
		}
	}
	return strings.Join(short, " ")
}

// abbreviate shortens a commit or a digest, unless the format is wide.
func abbreviate(hash string, format cli.Format) string {
	if format == cli.Wide {
		return hash
	}
	hash = hash[strings.LastIndex(hash, ":")+1:]
	return hash[:min(len(hash), shortHash)]
}
