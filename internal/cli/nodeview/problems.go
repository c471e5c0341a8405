package nodeview

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/remedytext"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// detailIndent precedes the lines below a problem's cause.
const detailIndent = "      "

// ProblemLine formats a problem on one line: location, object, field, message.
func ProblemLine(p health.Problem) string { return cli.Visible(p.Summary()) }

// printVerdict writes the errors and warnings, or that there are none.
func printVerdict(w io.Writer, r *control.Report, format cli.Format, width int, now time.Time) {
	switch starting := cmp.Or(startingWorkloads(r), startingApplications(r)); {
	case !r.Ready:
	case r.Incomplete() != nil:
		fmt.Fprintln(w, "\nThis report is incomplete, and may omit problems.")
	case len(r.Problems) > 0:
	case starting != "":
		fmt.Fprintln(w, "\n"+cli.Wrap("No error so far, but "+starting+" not ready yet.", "", width))
	case len(r.Warnings) > 0:
		fmt.Fprintln(w, "\nNothing is wrong apart from these warnings.")
	default:
		fmt.Fprintln(w, "\nNothing is wrong.")
	}
	printProblems(w, "Problems:", r.Problems, format, width, now)
	printProblems(w, "Warnings:", r.Warnings, format, width, now)
	if format == cli.Wide {
		printProblems(w, "Silenced:", r.Silenced, format, width, now)
	} else if len(r.Silenced) > 0 {
		fmt.Fprintf(w, "\nSilenced: %s; see \"holdfast status -o wide\".\n", count(len(r.Silenced), "problem"))
	}
}

// startingWorkloads returns the subject and the verb of a sentence about the workloads that are starting, or "".
func startingWorkloads(r *control.Report) string {
	starting := slices.DeleteFunc(slices.Clone(r.Workloads), func(w control.Workload) bool { return !w.IsStarting() })
	switch len(starting) {
	case 0:
		return ""
	case 1:
		return starting[0].Object().String() + " is"
	default:
		return count(len(starting), "workload") + " are"
	}
}

// startingApplications is startingWorkloads for the applications that are being applied, and have no workload yet.
func startingApplications(r *control.Report) string {
	starting := slices.DeleteFunc(slices.Clone(r.Applications), func(app control.Application) bool {
		return !app.Pending || slices.ContainsFunc(r.Workloads, func(w control.Workload) bool { return slices.Contains(app.Workloads, w.Object()) })
	})
	switch len(starting) {
	case 0:
		return ""
	case 1:
		return "application " + cli.Visible(starting[0].Name) + " is"
	default:
		return count(len(starting), "application") + " are"
	}
}

func printProblems(w io.Writer, title string, problems []health.Problem, format cli.Format, width int, now time.Time) {
	if len(problems) > 0 {
		fmt.Fprintf(w, "\n%s\n", title)
	}
	if format == cli.Wide {
		for _, p := range problems {
			printProblem(w, p, format, width, now)
		}
		return
	}

	shown := health.Collapse(problems)
	for _, same := range brief.Group(shown, kindOf) {
		printProblem(w, same[0], format, width, now)
		if len(same) > 1 {
			printRepeats(w, same[1:], width)
		}
	}
	if len(shown) < len(problems) {
		fmt.Fprintln(w, `  With -o wide, "holdfast status" and "holdfast sources" list every place.`)
	}
}

// kindOf returns what the warnings about several objects share if they repeat each other. An error needs a remedy for
// each object, so it is a kind by itself.
func kindOf(p health.Problem) health.Problem {
	if p.Severity != health.Warning || p.Code == "" || p.Object == (health.Object{}) {
		return p
	}
	return health.Problem{Code: p.Code, Reason: p.Reason}
}

// printRepeats names all objects that have the warning above too. Some warnings are about data that has no backup.
func printRepeats(w io.Writer, repeats []health.Problem, width int) {
	var objects []string
	for _, p := range repeats {
		objects = append(objects, p.Object.String())
	}
	text := fmt.Sprintf("There are %d more of this kind, which -o wide lists: %s", len(repeats), strings.Join(slices.Compact(objects), ", "))
	fmt.Fprintln(w, cli.Wrap(detailIndent+cli.Visible(text), detailIndent, width))
}

// printProblem writes a problem with its log, remedy, code and age. The wide format adds its reason.
func printProblem(w io.Writer, p health.Problem, format cli.Format, width int, now time.Time) {
	fmt.Fprintln(w, cli.Wrap("  "+ProblemLine(p), "    ", width))
	for line := range strings.Lines(p.Log.Tail) {
		fmt.Fprintln(w, cli.Truncate(detailIndent+"| "+cli.LogText(strings.TrimRight(line, "\r\n"), " "), width))
	}
	printRemedy(w, p.Hint, width)
	var notes []string
	if code := cmp.Or(string(p.Code), p.Reason); code != "" {
		notes = append(notes, code)
	}
	if format == cli.Wide && p.Code != "" && p.Reason != "" {
		notes = append(notes, "reason "+p.Reason)
	}
	switch {
	case p.Since.IsZero():
	case now.Sub(p.Since) < time.Second:
		notes = append(notes, "just now")
	default:
		notes = append(notes, "since "+cli.Age(p.Since, now))
	}
	if len(notes) > 0 {
		fmt.Fprintln(w, detailIndent+strings.Join(notes, ", "))
	}
}

// printRemedy writes a remedy, if there is one. If it lists steps, each command gets its own line, which is never wrapped.
func printRemedy(w io.Writer, remedy shellword.Remedy, width int) {
	lines := remedytext.Lines(string(remedy))
	if lines == nil && remedy != "" {
		lines = []remedytext.Part{{Text: string(remedy)}}
	}
	for _, line := range lines {
		if line.IsCommand {
			fmt.Fprintln(w, detailIndent+"  "+cli.Visible(line.Text))
		} else {
			fmt.Fprintln(w, wrapHint(line.Text, width))
		}
	}
}

// wrapHint wraps a remedy, but never inside a command, so that the command can be copied.
func wrapHint(hint string, width int) string {
	// glue stands in for the spaces in a command. It cannot occur in the text, because Visible escapes it.
	const glue = "\x00"
	var text strings.Builder
	for _, part := range remedytext.Split(hint) {
		if part.IsCommand {
			text.WriteString(`"` + strings.ReplaceAll(cli.Visible(part.Text), " ", glue) + `"`)
		} else {
			text.WriteString(cli.Visible(part.Text))
		}
	}
	wrapped := cli.Wrap(detailIndent+text.String(), detailIndent, width)
	return strings.ReplaceAll(wrapped, glue, " ")
}

// PrintPast writes the problems that have ended and the failed exits, the most recent first. The tables
// also show the revisions of applications.
func PrintPast(w io.Writer, r *control.Report, format cli.Format, now time.Time) error {
	if done, err := format.Data(w, append([]control.PastProblem{}, r.Past...)); done {
		return err
	}
	timeline := control.Timeline(r.Past, r.Applications, now)
	if format != cli.Wide {
		timeline = control.CollapsePast(timeline)
	}
	if len(timeline) == 0 {
		_, err := fmt.Fprintln(w, "No problem has ended in the last week.")
		return err
	}
	var text strings.Builder
	grid := cli.NewGrid(&text, "began", "lasted", "severity", "code", "problem")
	for _, p := range timeline {
		if p.Exit != nil && format == cli.Wide {
			p.Message += fmt.Sprintf(" (pod %s, exit code %d, image %s)", p.Pod, p.Exit.Code, p.Exit.ImageID)
		}
		grid.Row(p.Since.Local().Format("Mon Jan _2 15:04"), cmp.Or(p.Lasted(), "-"), cmp.Or(p.Severity, "-"), cmp.Or(p.Code, "-"), p.Summary())
	}
	if err := grid.Flush(); err != nil {
		return err
	}
	_, err := io.WriteString(w, cli.Truncate(text.String(), tableWidth(w, format)))
	return err
}

// tableWidth returns the width to which the rows of tables are cut. The wide format cuts nothing.
func tableWidth(w io.Writer, format cli.Format) int {
	if format == cli.Wide {
		return 0
	}
	return cli.Width(w)
}
