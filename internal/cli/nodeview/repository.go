package nodeview

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

// PrintRepository writes the revisions of the manifest repository, with their outcome and its causes.
func PrintRepository(w io.Writer, s control.Source, apps []control.Application, now time.Time) {
	width := cli.Width(w)
	w = cli.Escape(w)
	printRevisions(w, s, apps, now)
	printChanges(w, apps, width)
	if applied := s.Repository.Applied; applied != nil {
		printProblems(w, "Problems of the commit:", applied.Problems, cli.Table, width, now)
	}
	printRejection(w, s, cli.Table, width, now)
}

// printRevisions writes which commit of a repository is accepted with what outcome, and which is rejected.
func printRevisions(w io.Writer, s control.Source, apps []control.Application, now time.Time) {
	r := s.Repository
	if s.Place == "" { // The report is that of a namespace.
		fmt.Fprintf(w, "Repository    ref %s\n", cli.Visible(r.Ref))
	} else {
		fmt.Fprintf(w, "Repository    %s, ref %s, paths %s\n", cli.Visible(s.Place), cli.Visible(r.Ref), cli.Visible(strings.Join(r.Paths, " ")))
	}
	if r.Applied == nil {
		fmt.Fprintln(w, "Accepted      no commit")
	} else {
		fmt.Fprintf(w, "Accepted      %s, %s ago\n", cli.Visible(r.Applied.String()), cli.Age(r.Applied.Since, now))
		if outcome := tally(appstatus.InSource(apps, s.Name), s.Problems); outcome != "" {
			fmt.Fprintf(w, "Outcome       %s\n", outcome)
		}
	}
	if r.Rejected != nil {
		fmt.Fprintf(w, "Rejected      %s, %s ago\n", cli.Visible(r.Rejected.String()), cli.Age(r.Rejected.Since, now))
	}
	if s.LastGood.IsZero() {
		fmt.Fprintln(w, "Last contact  none since the node started")
	} else {
		fmt.Fprintf(w, "Last contact  %s ago\n", cli.Age(s.LastGood, now))
	}
	if !s.Since.IsZero() {
		fmt.Fprintf(w, "Last error    %s\n", cli.Visible(s.Message))
	}
}

// printRejection writes why a commit is rejected, if one is.
func printRejection(w io.Writer, s control.Source, format cli.Format, width int, now time.Time) {
	rejected := s.Repository.Rejected
	switch {
	case rejected == nil:
	case len(rejected.Problems) > 0:
		printProblems(w, "Problems of the rejected commit:", rejected.Problems, format, width, now)
	default:
		fmt.Fprintf(w, "\nThe commit waits for a confirmation, because %s. \"holdfast status\" says how to give it.\n", rejected.Reason)
	}
}

// tally counts a source's applications by state, and its problems: "3 Good, 1 Held, 1 problem".
func tally(apps []control.Application, problems []health.Problem) string {
	counts := map[string]int{}
	for _, app := range apps {
		counts[app.State]++
	}
	var parts []string
	for _, state := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprint(counts[state], " ", state))
	}
	if len(problems) > 0 {
		parts = append(parts, count(len(problems), "problem"))
	}
	return strings.Join(parts, ", ")
}

// printChanges writes a line for each application that is not Good.
func printChanges(w io.Writer, apps []control.Application, width int) {
	separator := "\n"
	for _, app := range apps {
		if app.State != appstatus.Good {
			fmt.Fprintln(w, separator+cli.Wrap(outcomeLine(app), "  ", width))
			separator = ""
		}
	}
}
