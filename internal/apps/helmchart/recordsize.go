package helmchart

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/chartfiles"
	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// maxRecordSize is the API's limit for the data of a Secret, in bytes. Helm stores each revision in one Secret: the
// files of the top chart, its values, and the rendered objects.
const maxRecordSize = 1 << 20

// recordField is the field at which a revision that is too large is reported.
const recordField = "spec.chart"

// checkRecordSize returns an error if a revision, in Helm's JSON form, does not fit into its Secret. The error names
// the part that takes the most space there.
func checkRecordSize(revision []byte) error {
	if len(revision) < maxRecordSize/2 { // the encoding adds a third at most
		return nil
	}
	size := recordSize(revision)
	if size <= maxRecordSize {
		return nil
	}

	var largest recordPart
	largestSize := 0
	for _, part := range recordParts(revision) {
		if 2*len(part.content) <= largestSize {
			continue
		}
		if n := recordSize(part.content); n > largestSize {
			largest, largestSize = part, n
		}
	}
	return &fieldError{
		field: recordField,
		message: fmt.Sprintf("the release is too large for Helm's record: %d KiB compressed, of which %d KiB are %s; the limit is %d KiB",
			kibibytes(size), kibibytes(largestSize), largest.name, maxRecordSize>>10),
		hint: largest.hint,
	}
}

func kibibytes(n int) int { return (n + 1023) >> 10 }

func recordSize(content json.RawMessage) int {
	encoded, _ := helmrecord.Encode(content) // the caller has decoded the JSON
	return len(encoded)
}

// A recordPart is a part of a revision, with the remedy if it is too large.
type recordPart struct {
	name    string
	content json.RawMessage
	hint    shellword.Remedy
}

func recordParts(revision []byte) []recordPart {
	type file struct {
		Name string
		Data json.RawMessage
	}
	var r struct {
		Chart struct {
			Files, Templates []file
			Values, Schema   json.RawMessage
		}
		Config, Manifest, Hooks json.RawMessage
	}
	_ = json.Unmarshal(revision, &r) // the caller has decoded the same text

	const (
		ignoreHint = chartfiles.IgnoreHint
		splitHint  = "split the chart, or move bulk data into a volume or an image"
	)
	parts := []recordPart{
		{"the HelmChart's values", r.Config, chartfiles.TooManyValuesHint},
		{"the file values.yaml", r.Chart.Values, chartfiles.TooManyValuesHint},
		{"the file values.schema.json", r.Chart.Schema, ignoreHint},
		{"the rendered objects", r.Manifest, splitHint},
		{"the rendered hooks", r.Hooks, splitHint},
	}
	for _, f := range slices.Concat(r.Chart.Files, r.Chart.Templates) {
		parts = append(parts, recordPart{"the file " + f.Name, f.Data, ignoreHint})
	}
	return parts
}
