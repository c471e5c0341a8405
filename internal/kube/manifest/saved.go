package manifest

import "encoding/json"

// Saved is a document in a state file. [Parser.Restore] rebuilds the document from its fields.
type Saved struct {
	File    string          `json:"file"`
	Line    int             `json:"line"`
	Written json.RawMessage `json:"written"`
}

// Saved returns the form in which d is stored.
func (d Document) Saved() Saved { return Saved{File: d.File, Line: d.Line, Written: d.Written} }
