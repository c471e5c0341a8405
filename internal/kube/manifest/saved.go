package manifest

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
)

// Saved is a document in a state file. [Parser.Restore] rebuilds the document from its fields.
type Saved struct {
	File    string          `json:"file"`
	Line    int             `json:"line"`
	Written json.RawMessage `json:"written"`
}

// Saved returns the form in which d is stored.
func (d Document) Saved() Saved { return Saved{File: d.File, Line: d.Line, Written: d.Written} }

// Unparsed returns the document with only its text and position.
func (s Saved) Unparsed() Document {
	return Document{File: s.File, Line: s.Line, Written: s.Written, sum: sumOf(s.Written)}
}

// Unparsed returns a copy with only the text and position. A parsed document takes many times the memory of its text.
func (d Document) Unparsed() Document {
	return Document{File: d.File, Line: d.Line, Written: d.Written, sum: d.sum}
}

// A textSum is the SHA-256 of a text.
type textSum struct {
	text []byte
	sum  [sha256.Size]byte
}

func sumOf(text []byte) *textSum { return &textSum{text, sha256.Sum256(text)} }

// Sum returns the SHA-256 of Written. The parser has computed it, unless a caller has replaced Written since.
func (d Document) Sum() [sha256.Size]byte {
	if known := d.sum; known != nil && len(d.Written) > 0 && len(known.text) == len(d.Written) && &known.text[0] == &d.Written[0] {
		return known.sum
	}
	return sha256.Sum256(d.Written)
}

// placeholder is valid JSON that Go's encoder emits for no value.
const placeholder = "-0e0"

// A Splicer keeps the texts of documents away from the JSON encoder, which would validate and copy megabytes at
// each write of a state file. The file is encoded with placeholders, which Splice then replaces.
type Splicer []Document

// Saved is [Document.Saved] with a placeholder. It must be called in the order of the documents in the file.
func (s *Splicer) Saved(d Document) Saved {
	*s = append(*s, d)
	return Saved{File: d.File, Line: d.Line, Written: json.RawMessage(placeholder)}
}

// Splice returns the consecutive parts of an encoded file with the texts in place of the placeholders.
func (s *Splicer) Splice(encoded []byte) [][]byte {
	const member = `"written":`
	parts := make([][]byte, 0, 2*len(*s)+1)
	for _, d := range *s {
		at := bytes.Index(encoded, []byte(member+placeholder)) + len(member)
		parts = append(parts, encoded[:at], d.Written)
		encoded = encoded[at+len(placeholder):]
	}
	return append(parts, encoded)
}
