package nodeview

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// PrintRepository writes the revisions of the manifest repository, with their problems.
func PrintRepository(w io.Writer, s control.Source, now time.Time) {
	width := cli.Width(w)
	w = cli.Escape(w)
	printRevisions(w, s, now)
	if applied := s.Repository.Applied; applied != nil && len(applied.Problems) > 0 {
		printProblems(w, "Problems of the commit:", applied.Problems, cli.Table, width, now)
	}
	printRejection(w, s, cli.Table, width, now)
}

// printRevisions writes which commit of a repository is applied, and which is rejected.
func printRevisions(w io.Writer, s control.Source, now time.Time) {
	r := s.Repository
	fmt.Fprintf(w, "Repository    %s, ref %s, paths %s\n", cli.Visible(s.Place), cli.Visible(r.Ref), cli.Visible(strings.Join(r.Paths, " ")))
	if r.Applied == nil {
		fmt.Fprintln(w, "Applied       no commit")
	} else {
		fmt.Fprintf(w, "Applied       %s, %s ago\n", cli.Visible(r.Applied.String()), cli.Age(r.Applied.Since, now))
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
