package nodeview

import (
	"fmt"
	"io"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// These limits keep the result of valid files on one screen, unless the format is wide.
const (
	// maxRepeats is how many findings with the same message are listed. More are counted.
	maxRepeats = 3
	// maxLines is the number of lines for the warnings, and for the applications.
	maxLines = 8
)

// PrintCheck writes one line per problem, as a compiler does, and then the warnings, the ignored files, the
// applications and a summary.
func PrintCheck(w io.Writer, c control.Check, format cli.Format) error {
	if done, err := format.Data(w, c); done {
		return err
	}
	w = cli.Escape(w)
	for _, line := range findingLines(c.Problems, format) {
		fmt.Fprintln(w, line)
	}
	printCheckWarnings(w, c.Warnings, format)
	printIgnored(w, c.Ignored, format)
	printCheckedGroups(w, c.Applications, format)

	summary := fmt.Sprintf("%s in %s", count(c.Documents, "document"), count(c.Files, "file"))
	if c.Documents == 1 {
		summary += " is valid"
	} else {
		summary += " are valid"
	}
	if c.Skipped > 0 {
		summary += ", " + count(c.Skipped, "custom resource") + " skipped"
	}
	if len(c.Problems) > 0 {
		summary += ", " + count(len(c.Problems), "problem")
	}
	_, err := fmt.Fprintln(w, summary)
	return err
}

// findingLines returns a line for each finding. Findings that repeat a message share the line of the first.
func findingLines(findings []health.Problem, format cli.Format) (lines []string) {
	repeats := map[string]int{}
	for _, p := range findings {
		repeats[p.Message]++
	}
	isPrinted := map[string]bool{}
	for _, p := range findings {
		switch n := repeats[p.Message]; {
		case n <= maxRepeats || format == cli.Wide:
			lines = append(lines, lineWithHint(p))
		case !isPrinted[p.Message]:
			isPrinted[p.Message] = true
			lines = append(lines, fmt.Sprintf("%s (also in %d other places, which -o wide lists)", lineWithHint(p), n-1))
		}
	}
	return lines
}

func printCheckWarnings(w io.Writer, warnings []health.Problem, format cli.Format) {
	lines := findingLines(warnings, format)
	for i, line := range lines {
		if i == maxLines-1 && len(lines) > maxLines && format != cli.Wide {
			fmt.Fprintf(w, "There are %d warnings in all, which -o wide lists.\n", len(warnings))
			return
		}
		fmt.Fprintln(w, "Warning: "+line)
	}
}

// printIgnored writes a line for each reason to ignore files, or for each file if the format is wide.
func printIgnored(w io.Writer, ignored []control.IgnoredFile, format cli.Format) {
	files := map[string][]string{}
	for _, f := range ignored {
		files[f.Reason] = append(files[f.Reason], f.File)
	}
	for _, f := range ignored {
		switch all := files[f.Reason]; {
		case format == cli.Wide:
			fmt.Fprintf(w, "%s: ignored: %s\n", cli.Visible(f.File), f.Reason)
		case f.File == all[0]:
			fmt.Fprintf(w, "%s: ignored: %s\n", cli.Visible(brief.List(all, ", ")), f.Reason)
		}
	}
}

// printCheckedGroups names many applications in one line. Those that an error holds keep their own.
func printCheckedGroups(w io.Writer, groups []control.Group, format cli.Format) {
	if len(groups) <= maxLines || format == cli.Wide {
		printGroups(w, groups, format)
		return
	}
	printGroups(w, slices.DeleteFunc(slices.Clone(groups), func(g control.Group) bool { return len(g.HeldBy) == 0 }), format)
	var names []string
	for _, g := range groups {
		names = append(names, g.Name)
	}
	fmt.Fprintf(w, "%s: %s\n", count(len(groups), "application"), cli.Visible(brief.List(names, ", ")))
}

func lineWithHint(p health.Problem) string {
	if p.Hint == "" {
		return ProblemLine(p)
	}
	return ProblemLine(p) + "; " + cli.Visible(string(p.Hint))
}

// count returns "1 file", "2 files".
func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}
