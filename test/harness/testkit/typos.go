package testkit

import (
	"slices"
	"strings"
)

// Marker stands for a secret in an input. No message may contain it.
const Marker = "hunter2"

// Typos returns copies of a text file, each with one mistake: a line is dropped, repeated, shifted, joined to
// the next or cut off, a separator is missing or wrong, or characters with a special meaning surround [Marker].
func Typos(text string) []string {
	var all []string
	lines := slices.Collect(strings.Lines(text))
	for i, line := range lines {
		before, after := strings.Join(lines[:i], ""), strings.Join(lines[i+1:], "")
		edits := []string{"", line + line, "  " + line, "\t" + line, "- " + line, "---\n" + line, strings.TrimLeft(line, " ")}
		for _, r := range [][2]string{
			{"\n", " "},
			{"  ", ""},
			{"- ", ""},
			{"- ", "-"},
			{": ", ":"},
			{": ", "="},
			{":", ""},
			{"=", " "},
			{"=", ": "},
			{"=", " = "},
			{`"`, ""},
			{"]", ""},
			{"}", ""},
		} {
			edits = append(edits, strings.Replace(line, r[0], r[1], 1))
		}
		for _, special := range []string{"*", "&", "!", "@", "%", `"`, "'", "{", "[", `\`, "a, ", "a: ", "!!int ", "\n", "\xfc", "\x00"} {
			edits = append(edits, strings.Replace(line, Marker, special+Marker, 1))
		}
		for _, pattern := range []string{"{_}", "{_, _}", "a, _, _", "[_]", "&_ [*_]"} {
			edits = append(edits, strings.Replace(line, Marker, strings.ReplaceAll(pattern, "_", Marker), 1))
		}
		for _, edit := range edits {
			if edit != line {
				all = append(all, before+edit+after)
			}
		}
		all = append(all, before+line[:max(len(line)-2, 0)])
	}
	slices.Sort(all)
	return slices.Compact(all)
}
