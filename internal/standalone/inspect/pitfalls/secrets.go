package pitfalls

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// nullValues warns of the keys of a Secret that have no value. YAML reads "password: #x7Kp" as a key and a comment,
// and the program then starts with an empty password.
func nullValues(d manifest.Document) []health.Problem {
	var secret map[string]any
	_ = json.Unmarshal(d.Written, &secret) // it is always a JSON object

	var warnings []health.Problem
	for _, field := range []string{"data", "stringData"} {
		values, _ := secret[field].(map[string]any)
		path := func(key string) string { return field + "[" + key + "]" }
		keysOnLine := map[int]int{lineOf(d, field): 1}
		for key := range values {
			keysOnLine[lineOf(d, path(key))]++
		}

		for _, key := range slices.Sorted(maps.Keys(values)) {
			if values[key] != nil {
				continue
			}
			w := d.Warning(health.ManifestSuspicious, path(key), "the value is null, so the Secret gets an empty value",
				`put the value in quotes, because YAML takes an unquoted "#" for a comment; for an empty value, write ""`)
			// In {password: abc,def}, the key without a value is the end of the password.
			if keysOnLine[lineOf(d, path(key))] > 1 {
				w.Field = field
				w.Message = "a value is null, so the Secret gets an empty value"
				w.Hint = `put each value in quotes, because a comma ends an unquoted value; for an empty value, write ""`
			}
			warnings = append(warnings, w)
		}
	}
	return warnings
}

// lineOf returns the line of a field. For a document that kustomize has generated, that is the line in its source.
func lineOf(d manifest.Document, field string) int {
	p := d.Problem("", field, "", "")
	return cmp.Or(p.Origin.Line, p.Line)
}
