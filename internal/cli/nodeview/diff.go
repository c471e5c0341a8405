package nodeview

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/remedytext"
)

// PrintDiff writes each changed object with its fields, then the documents that would be rejected, and
// the warnings. The wide format includes unchanged objects.
func PrintDiff(w io.Writer, d manifestdiff.Difference, format cli.Format) error {
	if done, err := format.Data(w, d); done {
		return err
	}
	w = cli.Escape(w)
	unchanged := 0
	erasing := 0
	application := ""
	for _, c := range byApplication(d.Changes) {
		if c.ErasesData {
			erasing++
		}
		if c.Action == manifestdiff.Unchanged {
			unchanged++
			if format != cli.Wide {
				continue
			}
		}
		if c.Application != application {
			application = c.Application
			fmt.Fprintf(w, "Application %s:\n", application)
		}
		line := fmt.Sprintf("%-9s  %s  (%s)", strings.ToUpper(string(c.Action)), c.Object, cli.Visible(c.Place))
		if c.Effect != "" {
			line += ": " + c.Effect
		}
		fmt.Fprintln(w, line)
		for _, f := range c.Fields {
			printField(w, f)
		}
	}
	for _, app := range d.Applications {
		if len(app.Merged) > 0 {
			fmt.Fprintf(w, "The applications %s become the one application %s, which retains only one of their histories.\n", strings.Join(app.Merged, " and "), app.Name)
		}
		if app.RenameOf != "" {
			fmt.Fprintf(w, "Application %s is taken as a rename of application %s. If it is not, add its files only once %[2]s is no longer listed.\n", app.Name, app.RenameOf)
		}
	}
	if len(d.Problems) > 0 {
		fmt.Fprintln(w, "Rejected:")
	}
	for _, f := range d.Problems {
		fmt.Fprintf(w, "  %s\n", ProblemLine(f))
		printRemedy(w, f.Hint, 0)
	}
	for _, p := range d.Warnings {
		if remedytext.Lines(string(p.Hint)) == nil {
			fmt.Fprintln(w, "Warning: "+lineWithHint(p))
		} else {
			fmt.Fprintln(w, "Warning: "+ProblemLine(p))
			printRemedy(w, p.Hint, 0)
		}
	}
	printIgnored(w, d.Ignored, format)
	if len(d.Unchecked) > 0 && unchanged < len(d.Changes) {
		fmt.Fprintf(w, "Checked only when the node applies the edit: %s.\n", strings.Join(d.Unchecked, "; "))
	}
	switch d.Replaces {
	case "":
	case manifestdiff.WholeDirectory:
		fmt.Fprintln(w, "Compared as the whole manifest directory. To compare less, name files.")
	default:
		fmt.Fprintf(w, "Compared as the node's directory %s.\n", cli.Visible(d.Replaces))
	}
	line := count(unchanged, "object") + " unchanged"
	if erasing > 0 {
		line += "; data is erased by " + count(erasing, "change")
	}
	if !d.Running {
		line += fmt.Sprintf("; node %s is not running, so this compares with its last applied state", d.Node)
	}
	_, err := fmt.Fprintln(w, line)
	return err
}

// fieldIndent precedes the name of a changed field, and lineIndent precedes each line of its diff.
const (
	fieldIndent = "           "
	lineIndent  = fieldIndent + "  "
)

// printField writes the change of one field, as a line diff if a value has several lines.
func printField(w io.Writer, f manifestdiff.Field) {
	before := valueLines(f.Before)
	after := valueLines(f.After)
	if len(before) <= 1 && len(after) <= 1 {
		fmt.Fprintf(w, "%s%s: %s -> %s\n", fieldIndent, cli.Visible(f.Path), formatValue(f.Before), formatValue(f.After))
		return
	}
	fmt.Fprintf(w, "%s%s:\n", fieldIndent, cli.Visible(f.Path))
	// The lines that both values have at their start and at their end are omitted.
	same := 0
	for same < min(len(before), len(after)) && before[same] == after[same] {
		same++
	}
	before = before[same:]
	after = after[same:]
	for len(before) > 0 && len(after) > 0 && before[len(before)-1] == after[len(after)-1] {
		before = before[:len(before)-1]
		after = after[:len(after)-1]
	}
	for _, line := range before {
		fmt.Fprintf(w, "%s- %s\n", lineIndent, cli.Visible(line))
	}
	for _, line := range after {
		fmt.Fprintf(w, "%s+ %s\n", lineIndent, cli.Visible(line))
	}
}

// valueLines splits a string value into lines. Any other value is one line, and nil is none.
func valueLines(v any) []string {
	if v == nil {
		return nil
	}
	text, ok := v.(string)
	if !ok {
		return []string{formatValue(v)}
	}
	return strings.Split(strings.TrimSuffix(text, "\n"), "\n")
}

// formatValue formats v as JSON, or "(none)" if it is nil.
func formatValue(v any) string {
	if v == nil {
		return "(none)"
	}
	var b strings.Builder
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return fmt.Sprint(v)
	}
	return strings.TrimSuffix(b.String(), "\n")
}
