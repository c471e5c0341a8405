package nodeview

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

// A sourceView is a source with the applications that have a file in it.
type sourceView struct {
	control.Source
	Applications []control.Application `json:"applications,omitempty"`
}

// PrintSources writes each pod source with its objects, unfinished changes, problems and ignored files.
func PrintSources(w io.Writer, sources []control.Source, apps []control.Application, format cli.Format, now time.Time) error {
	views := make([]sourceView, len(sources))
	for i, s := range sources {
		views[i] = sourceView{s, appstatus.InSource(apps, s.Name)}
	}
	if done, err := format.Data(w, views); done {
		return err
	}
	width := cli.Width(w)
	w = cli.Escape(w)
	if err := printSources(w, sources, now); err != nil {
		return err
	}
	for _, s := range sources {
		if s.Repository != nil {
			fmt.Fprintln(w)
			printRevisions(w, s, apps, now)
		}
	}
	if err := printSourceObjects(w, sources, format); err != nil {
		return err
	}
	printChanges(w, apps, width)

	unhealthy := slices.ContainsFunc(apps, appstatus.ChangeFailed)
	for _, s := range sources {
		if s.Message != "" {
			fmt.Fprintf(w, "\nSource %s is %s: %s\n", s.Name, s.State, cli.Visible(s.Message))
			if !s.Since.IsZero() {
				fmt.Fprintf(w, "  since %s%s\n", cli.Age(s.Since, now), retentionNote(s))
			}
		}
		if s.Repository != nil {
			printRejection(w, s, format, width, now)
		}
		unhealthy = unhealthy || s.Unhealthy()
		printProblems(w, "Problems in source "+s.Name+":", s.Problems, format, width, now)
		if len(s.Ignored) > 0 {
			fmt.Fprintf(w, "\nIgnored in source %s:\n", s.Name)
		}
		printIgnoredInSource(w, s.Ignored, format)
	}
	if !unhealthy && !slices.ContainsFunc(apps, func(app control.Application) bool { return app.Pending }) {
		fmt.Fprintln(w, "\nNothing is wrong.")
	}
	return nil
}

func printIgnoredInSource(w io.Writer, ignored []control.IgnoredFile, format cli.Format) {
	kindOf := func(f control.IgnoredFile) control.IgnoredFile {
		if format != cli.Wide {
			f.File = ""
		}
		return f
	}
	for _, same := range brief.Group(ignored, kindOf) {
		var files []string
		for _, f := range same {
			files = append(files, f.File)
		}
		fmt.Fprintf(w, "  %s: %s\n", cli.Visible(brief.List(files, ", ")), same[0].Reason)
	}
}

// printSources writes one line per source.
func printSources(w io.Writer, sources []control.Source, now time.Time) error {
	grid := cli.NewGrid(w, "source", "state", "last success", "pods", "others", "problems", "place")
	for _, s := range sources {
		pods := 0
		for _, o := range s.Objects {
			if o.Kind == "Pod" {
				pods++
			}
		}
		lastGood := cli.Age(s.LastGood, now)
		if lastGood != "" {
			lastGood += " ago"
		}
		grid.Row(s.Name, s.State, lastGood, pods, len(s.Objects)-pods, len(s.Problems), s.Place)
	}
	return grid.Flush()
}

// printSourceObjects writes one line per applied object. If those would not fit on a screen, it counts the objects that
// have no note.
func printSourceObjects(w io.Writer, sources []control.Source, format cli.Format) error {
	headers := []string{"source", "object", "from", "note"}
	if format == cli.Wide {
		headers = append(headers, "pod")
	}
	total := 0
	for _, s := range sources {
		total += len(s.Objects)
	}
	var rows [][]any
	for _, s := range sources {
		for _, o := range s.Objects {
			if total > cli.MaxRows && format != cli.Wide && note(s, o) == "" {
				continue
			}
			name := o.Name
			if o.Namespace != "" {
				name = o.Namespace + "/" + name
			}
			row := []any{s.Name, o.Kind + " " + name, o.Place, note(s, o)}
			if format == cli.Wide {
				row = append(row, o.Pod)
			}
			rows = append(rows, row)
		}
	}
	if len(rows) > 0 {
		fmt.Fprintln(w)
		grid := cli.NewGrid(w, headers...)
		for _, row := range rows {
			grid.Row(row...)
		}
		if err := grid.Flush(); err != nil {
			return err
		}
	}
	if len(rows) < total {
		fmt.Fprintf(w, "\nThere are %d objects in all, which -o wide lists.\n", total)
	}
	return nil
}

// retentionNote says that a failing source's content remains applied, if it ever had any.
func retentionNote(s control.Source) string {
	if s.State == control.SourceSilent {
		return ""
	}
	return "; its last valid content remains applied"
}

// note returns the NOTE column of an object.
func note(s control.Source, o control.SourceObject) string {
	switch {
	case o.LeftOut:
		return "skipped: see the problems below"
	case o.Kept && s.Message != "":
		return "kept: the source is unavailable"
	case o.Kept:
		return "kept: its document is invalid"
	default:
		return ""
	}
}
