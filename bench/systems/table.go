package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/bench/page"
)

// caption names the version and the host of the first row, and then of each row that was measured otherwise.
func caption(rows []page.Row) string {
	var b strings.Builder
	first := rows[0]
	fmt.Fprintf(&b, "Holdfast %s. %s.\n", first.Version, first.Host)
	for _, row := range rows[1:] {
		switch {
		case row.Host != first.Host:
			fmt.Fprintf(&b, "%s: Holdfast %s. %s.\n", row.System, row.Version, row.Host)
		case row.Version != first.Version:
			fmt.Fprintf(&b, "%s: Holdfast %s.\n", row.System, row.Version)
		}
	}
	fmt.Fprintf(&b, "One run of each benchmark. Repeat with `bench/run %s`.\n\n", part)
	return b.String()
}

// table formats the rows with all their values. If upstream was also measured with another setting, that has a
// second column.
func table(rows []page.Row) string {
	var b strings.Builder
	hasAlternative := slices.ContainsFunc(rows, func(row page.Row) bool { return row.Alternative != "" })
	if hasAlternative {
		b.WriteString("| system | measure | load | Holdfast | upstream | upstream, tuned | Holdfast ÷ upstream |\n|---|---|---|--:|--:|--:|--:|\n")
	} else {
		b.WriteString("| system | measure | load | Holdfast | upstream | Holdfast ÷ upstream |\n|---|---|---|--:|--:|--:|\n")
	}
	for _, row := range rows {
		ours := cell(row, func(v page.Value) string { return quantity(v.Holdfast, v.Unit) })
		reference := cell(row, func(v page.Value) string { return quantity(v.Reference, v.Unit) })
		if row.Reference != "" {
			reference = fmt.Sprintf("not measured; %s: %s", row.Reference, reference)
		}
		if hasAlternative {
			reference += " | " + alternative(row)
		}
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s | %s |\n", row.System, row.Measure, row.Setting, ours, reference, ratios(row))
	}
	return b.String()
}

// ratioTable formats the rows for the README.
func ratioTable(rows []page.Row) string {
	var b strings.Builder
	b.WriteString("| system | measure | load | Holdfast ÷ upstream |\n|---|---|---|--:|\n")
	for _, row := range rows {
		fmt.Fprintf(&b, "| %s | %s | %s | %s |\n", row.System, row.Measure, row.Setting, ratios(row))
	}
	return b.String()
}

func alternative(row page.Row) string {
	if row.Alternative == "" {
		return "–"
	}
	return fmt.Sprintf("%s with %s", cell(row, func(v page.Value) string { return quantity(v.Alternative, v.Unit) }), row.Alternative)
}

// ratios compares each value with the better of upstream's.
func ratios(row page.Row) string {
	text := cell(row, func(v page.Value) string {
		return ratio(v.Holdfast / min(v.Reference, cmp.Or(v.Alternative, v.Reference)))
	})
	switch {
	case row.Reference != "":
		return fmt.Sprintf("%s × %s", text, row.Reference)
	case row.Alternative != "":
		return fmt.Sprintf("%s, at upstream's best with or without %s", text, row.Alternative)
	default:
		return text
	}
}

// ratio formats a ratio with two decimals, unless its first digit comes later.
func ratio(r float64) string {
	if r < 0.01 {
		return fmt.Sprintf("%.1g", r)
	}
	return fmt.Sprintf("%.2f", r)
}

func cell(row page.Row, format func(page.Value) string) string {
	var texts []string
	for _, v := range row.Values {
		texts = append(texts, format(v))
	}
	return strings.Join(texts, " / ")
}

func quantity(n float64, unit string) string {
	if n < 20 {
		return fmt.Sprintf("%.1f %s", n, unit)
	}
	return fmt.Sprintf("%.0f %s", n, unit)
}
