package conformance

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
)

// A Verdict is the outcome of one row.
type Verdict struct {
	Row   *Row
	Specs []Spec // the row's tests that ran
	// Failure explains why a row that is expected to pass did not; otherwise it is empty.
	Failure string
	// Passed is true if all of the row's tests passed.
	Passed bool
}

// Evaluate compares test results with the table's rows.
func Evaluate(rows []*Row, specs []Spec) []Verdict {
	verdicts := make([]Verdict, 0, len(rows))
	for _, row := range rows {
		v := Verdict{Row: row}
		for _, s := range specs {
			if row.Matches(s.Test) {
				v.Specs = append(v.Specs, s)
			}
		}
		v.Failure, v.Passed = evaluateRow(v.Specs)
		if row.Excluded != "" {
			v.Failure = ""
		}
		verdicts = append(verdicts, v)
	}
	return verdicts
}

func evaluateRow(specs []Spec) (failure string, passed bool) {
	if len(specs) == 0 {
		return "missing: no such test", false
	}
	for _, s := range specs {
		if !s.Passed() {
			return fmt.Sprintf("%s: %s", s.State, cmp.Or(firstLine(s.Message), "no reason given")), false
		}
	}
	return "", true
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(text), "\n")
	return line
}

// Failed returns the verdicts that make a run fail.
func Failed(verdicts []Verdict) []Verdict {
	return slices.DeleteFunc(slices.Clone(verdicts), func(v Verdict) bool { return v.Failure == "" })
}

type count struct{ rows, passed, failed, out int }

// WriteSummary writes the counts of each group, the rows that failed, and the excluded
// rows that passed.
func WriteSummary(w io.Writer, verdicts []Verdict) error {
	groups := map[string]*count{}
	var all count
	for _, v := range verdicts {
		group := groups[v.Row.Group]
		if group == nil {
			group = &count{}
			groups[v.Row.Group] = group
		}
		for _, c := range []*count{group, &all} {
			c.add(v)
		}
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "GROUP\tTESTS\tPASSED\tFAILED\tOUT")
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		c := groups[name]
		fmt.Fprintf(table, "%s\t%d\t%d\t%d\t%d\n", name, c.rows, c.passed, c.failed, c.out)
	}
	fmt.Fprintf(table, "all\t%d\t%d\t%d\t%d\n", all.rows, all.passed, all.failed, all.out)
	if err := table.Flush(); err != nil {
		return err
	}
	for _, v := range verdicts {
		switch {
		case v.Failure != "":
			fmt.Fprintf(w, "\nFAILED %s: %s (%s)\n       %s\n", v.Row.Number(), v.Row.Test, v.Row.Location, v.Failure)
		case v.Row.Excluded != "" && v.Passed:
			fmt.Fprintf(w, "\nPASSED but excluded (%s): %s (%s)\n", v.Row.Excluded, v.Row.Test, v.Row.Location)
		}
	}
	return nil
}

func (c *count) add(v Verdict) {
	c.rows++
	switch {
	case v.Failure != "":
		c.failed++
	case v.Row.Excluded != "":
		c.out++
	default:
		c.passed++
	}
}
