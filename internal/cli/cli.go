// Package cli has what the commands share: output formats, tables, the confirmation prompt and
// the escaping of text for terminals.
package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/lib/units"
)

// A Format is the value of a command's -o flag. It is a pflag.Value.
type Format string

// The output formats.
const (
	Table Format = ""
	Wide  Format = "wide"
	JSON  Format = "json"
	YAML  Format = "yaml"
)

// String returns the format as written on a command line.
func (f *Format) String() string { return string(*f) }

// Set parses a format from the command line.
func (f *Format) Set(s string) error {
	switch Format(s) {
	case Table, Wide, JSON, YAML:
		*f = Format(s)
		return nil
	default:
		return fmt.Errorf("unknown output format %q: want json, yaml or wide", s)
	}
}

// Type names the flag's value in help texts.
func (*Format) Type() string { return "json|yaml|wide" }

// Data writes v if f is JSON or YAML, and reports whether f is one of those formats.
func (f *Format) Data(w io.Writer, v any) (done bool, err error) {
	switch *f {
	case JSON:
		out := json.NewEncoder(w)
		out.SetIndent("", "  ")
		return true, out.Encode(v)
	case YAML:
		text, err := yaml.Marshal(v)
		if err == nil {
			_, err = w.Write(text)
		}
		return true, err
	case Table, Wide:
		return false, nil
	}
	return false, nil
}

// MaxRows is the number of rows that leaves space on a screen for the rest of a command's output. Beyond it, a command
// counts the rows that report nothing wrong, unless its format is wide or its job is to list them.
const MaxRows = 16

// A Grid is a table in kubectl's style: upper-case headers, three spaces between columns.
type Grid struct {
	tab *tabwriter.Writer
}

// NewGrid starts a table with the given headers.
func NewGrid(w io.Writer, headers ...string) *Grid {
	g := &Grid{tabwriter.NewWriter(w, 0, 8, 3, ' ', 0)}
	fmt.Fprintln(g.tab, strings.ToUpper(strings.Join(headers, "\t")))
	return g
}

// Row adds a row. An empty cell is shown as a dash.
func (g *Grid) Row(cells ...any) {
	text := make([]string, len(cells))
	for i, cell := range cells {
		text[i] = Visible(fmt.Sprint(cell))
		if text[i] == "" {
			text[i] = "-"
		}
	}
	fmt.Fprintln(g.tab, strings.Join(text, "\t"))
}

// Flush writes the table.
func (g *Grid) Flush() error { return g.tab.Flush() }

// Size formats n bytes as every view does: 512, 4.0Ki, 37Mi.
func Size(n uint64) string { return units.Size(n) }

// Age formats the time since t as kubectl does, or returns "" if t is zero.
func Age(t, now time.Time) string {
	if t.IsZero() {
		return ""
	}
	return duration.HumanDuration(now.Sub(t))
}
