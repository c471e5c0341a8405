package conformance

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

// notRun is the state of a row that has no recorded result.
const notRun = "not run"

// passStates are the states of a row that passes. They name the node on which it runs.
var passStates = []string{"pass", "pass: joined", "pass: guest"}

// A Row is an upstream test, or a family of tests that differ in one parameter.
type Row struct {
	Group    string // number and name: "05 ordering: init, sidecar"
	Location string // file and line in upstream's sources
	Test     string // the test's name without tags; "…" is a wildcard
	// Excluded is the reason why the test is not expected to pass, or empty if it is.
	Excluded string
	// Joined selects a node joined to a control plane instead of a standalone node.
	// Only the node suite uses it, and tries its excluded tests there.
	Joined bool
	// Guest selects the emulated machine of test/guest, for a test of the node suite that
	// needs its kernel.
	Guest bool

	pattern *regexp.Regexp
}

// Matches reports whether the named test belongs to the row.
func (r *Row) Matches(test string) bool { return r.pattern.MatchString(test) }

// Number returns the number of the row's group.
func (r *Row) Number() string {
	number, _, _ := strings.Cut(r.Group, " ")
	return number
}

// ReadTable parses a table. Each line has four tab-separated fields: group, location,
// state and test. The state is "pass", "pass: joined", "pass: guest", "not run"
// or "out: REASON". Lines that start with "#" are comments.
func ReadTable(from io.Reader) ([]*Row, error) {
	var rows []*Row
	var errs []error
	seen := map[string]bool{}
	in := bufio.NewScanner(from)
	for line := 1; in.Scan(); line++ {
		text := in.Text()
		if text == "" || strings.HasPrefix(text, "#") {
			continue
		}
		row, err := parseRow(text)
		if err == nil && seen[row.Test] {
			err = errors.New("duplicate test")
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("line %d: %w", line, err))
			continue
		}
		seen[row.Test] = true
		rows = append(rows, row)
	}
	return rows, errors.Join(append(errs, in.Err())...)
}

func parseRow(text string) (*Row, error) {
	fields := strings.Split(text, "\t")
	if len(fields) != 4 {
		return nil, fmt.Errorf("got %d fields, want group, location, state and test separated by tabs", len(fields))
	}
	state := fields[2]
	row := &Row{Group: fields[0], Location: fields[1], Test: fields[3]}
	switch reason, out := strings.CutPrefix(state, "out: "); {
	case out && reason != "", state == notRun:
		row.Excluded, row.Joined = reason, true
	case slices.Contains(passStates, state):
		row.Joined, row.Guest = state == "pass: joined", state == "pass: guest"
	default:
		return nil, fmt.Errorf(`invalid state %q: want one of %q, "not run" or "out: REASON"`, state, passStates)
	}
	parts := strings.Split(row.Test, "…")
	for i := range parts {
		parts[i] = regexp.QuoteMeta(parts[i])
	}
	pattern, err := regexp.Compile("^" + strings.Join(parts, ".*") + "$")
	if err != nil {
		return nil, err
	}
	row.pattern = pattern
	return row, nil
}

// CountTable returns a Markdown table with the number of rows in each state, by group.
func CountTable(rows []*Row) string {
	var text strings.Builder
	text.WriteString("| group | tests | pass | out | not run |\n|---|---|---|---|---|\n")
	line := func(name string, rows []*Row) {
		var pass, out, unknown int
		for _, r := range rows {
			switch r.Excluded {
			case "":
				pass++
			case notRun:
				unknown++
			default:
				out++
			}
		}
		fmt.Fprintf(&text, "| %s | %d | %d | %d | %d |\n", name, len(rows), pass, out, unknown)
	}
	for rest := rows; len(rest) > 0; {
		n := slices.IndexFunc(rest, func(r *Row) bool { return r.Group != rest[0].Group })
		if n < 0 {
			n = len(rest)
		}
		line(rest[0].Group, rest[:n])
		rest = rest[n:]
	}
	line("all", rows)
	return text.String()
}

// Unlisted returns the tests that no row matches.
func Unlisted(rows []*Row, specs []Spec) []string {
	var names []string
	for _, s := range specs {
		if !slices.ContainsFunc(rows, func(r *Row) bool { return r.Matches(s.Test) }) {
			names = append(names, s.Test)
		}
	}
	return names
}
