package nodeview

import (
	"fmt"
	"io"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
)

// PrintFindings writes a table of all findings, then the reason and remedy of each warning and
// error. Many checks that have passed are only counted. The wide format lists those, and explains notes too.
func PrintFindings(w io.Writer, findings []doctor.Finding, format cli.Format) error {
	if done, err := format.Data(w, findings); done {
		return err
	}
	w = cli.Escape(w)
	grid := cli.NewGrid(w, "level", "check", "found")
	var blocking, passed int
	for _, f := range findings {
		if f.Level == doctor.OK && len(findings) > cli.MaxRows && format != cli.Wide {
			passed++
			continue
		}
		grid.Row(f.Level, f.ID, f.Found)
		if f.Level == doctor.Error {
			blocking++
		}
	}
	if passed > 0 {
		grid.Row(doctor.OK, count(passed, "check"), "-o wide lists them")
	}
	if err := grid.Flush(); err != nil {
		return err
	}
	for _, f := range findings {
		isHiddenNote := f.Level == doctor.Note && format != cli.Wide
		if f.Level == doctor.OK || isHiddenNote {
			continue
		}
		fmt.Fprintf(w, "\n%s: %s: %s\n  why: %s\n", f.Level, f.ID, cli.Visible(f.Found), f.Why)
		if f.Remedy != "" {
			fmt.Fprintf(w, "  do:  %s\n", f.Remedy)
		}
	}
	if blocking == 0 {
		_, err := fmt.Fprintln(w, "\nNothing prevents a node from running.")
		return err
	}
	_, err := fmt.Fprintf(w, "\n%d of these prevent a node from running.\n", blocking)
	return err
}
