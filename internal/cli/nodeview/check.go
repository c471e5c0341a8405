package nodeview

import (
	"fmt"
	"io"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// PrintCheck writes one line per problem, as a compiler does, then the ignored files and a summary.
func PrintCheck(w io.Writer, c control.Check, format cli.Format) error {
	if done, err := format.Data(w, c); done {
		return err
	}
	w = cli.Escape(w)
	printGroups(w, c.Applications, format)
	for _, f := range c.Problems {
		fmt.Fprintln(w, lineWithHint(f))
	}
	for _, p := range c.Warnings {
		fmt.Fprintln(w, "Warning: "+lineWithHint(p))
	}
	for _, i := range c.Ignored {
		fmt.Fprintf(w, "%s: ignored: %s\n", cli.Visible(i.File), i.Reason)
	}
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
