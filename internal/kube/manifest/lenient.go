package manifest

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Lenient returns a parser that accepts what the upstream kubelet accepts in a static pod's manifest. It ignores
// unknown fields, takes the last value of a repeated key, and detects JSON by the content instead of the file's
// name. [Document.Ignored] lists what it has ignored.
func (p *Parser) Lenient() *Parser {
	lenient := *p
	lenient.lenient = true
	return &lenient
}

// Ignored returns a warning for each unknown field and repeated key that a lenient parser has ignored.
func (d Document) Ignored() []Problem {
	warnings := slices.Clone(d.ignored)
	for i := range warnings {
		warnings[i].File = d.File
		warnings[i].Severity = health.Warning
		warnings[i].Message = "ignored: " + warnings[i].Message
	}
	return warnings
}

// CheckFields returns a problem if the edit adds an unknown field. That is probably a typo, and must not replace a
// pod that works. An edit of a document that already had such fields is accepted, even if it moves them.
func (e Edit) CheckFields() []Problem {
	before, after := e.Old.unknownFields(), e.New.unknownFields()
	if len(after) <= len(before) {
		return nil
	}
	return slices.DeleteFunc(after, func(p Problem) bool {
		return slices.ContainsFunc(before, func(old Problem) bool { return old.Field == p.Field })
	})
}

func (d Document) unknownFields() []Problem {
	var unknown []Problem
	for _, p := range d.ignored {
		if p.Reason == ReasonUnknownField {
			p.File = d.File
			unknown = append(unknown, p)
		}
	}
	return unknown
}

// ignores reports whether the decoder accepts a document that has a problem with this reason.
func (d *decoder) ignores(reason Reason) bool {
	isLenient := d.parser != nil && d.parser.lenient
	return isLenient && (reason == ReasonUnknownField || reason == ReasonDuplicateKey)
}

// keepLast gives each repeated key, in v and below it, its last value.
func (v *value) keepLast() {
	for i, m := range v.repeated {
		at := v.index[m.name]
		v.repeated[i], v.fields[at] = v.fields[at], m
	}
	for _, m := range v.fields {
		m.value.keepLast()
	}
	for _, item := range v.items {
		item.keepLast()
	}
}
