package manifest

import (
	"fmt"
	"regexp"
	"strings"
	"time"
)

// A Reason classifies a problem, for metrics and events.
type Reason string

// Problem reasons.
const (
	ReasonUnreadable   Reason = "Unreadable"      // the file or directory cannot be read
	ReasonSyntax       Reason = "Syntax"          // empty, or not valid YAML or JSON
	ReasonUnsupported  Reason = "UnsupportedKind" // an unsupported apiVersion or kind
	ReasonUnknownField Reason = "UnknownField"    // an unknown or misplaced field
	ReasonDuplicateKey Reason = "DuplicateKey"    // a key appears twice in one mapping
	ReasonWrongType    Reason = "WrongType"       // a value has the wrong type
	ReasonInvalid      Reason = "Invalid"         // rejected by upstream's validation
	ReasonDuplicate    Reason = "Duplicate"       // another document defines the same object
	ReasonRejected     Reason = "Refused"         // valid, but not allowed from this source
	ReasonNotApplied   Reason = "NotApplied"      // rejected by the API server
	ReasonKustomize    Reason = "Kustomize"       // a kustomization is not built
	ReasonImageArchive Reason = "ImageArchive"    // an image archive cannot be imported
	ReasonHelm         Reason = "HelmRelease"     // Helm cannot install, upgrade or remove a release

	ReasonImageUnavailable Reason = "ImageUnavailable" // an edit waits for an image that cannot be pulled
)

// A Problem describes one error in one file, and its remedy.
type Problem struct {
	File   string `json:"file"`
	Line   int    `json:"line,omitempty"`   // starts at 1; 0 means the whole file
	Column int    `json:"column,omitempty"` // starts at 1; 0 if unknown
	Reason Reason `json:"reason"`

	// The object, as far as it is known.
	Kind      string `json:"kind,omitempty"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name,omitempty"`

	Field      string `json:"field,omitempty"`      // `spec.containers[0].image`
	Message    string `json:"message"`              // the error
	Suggestion string `json:"suggestion,omitempty"` // the probable correct spelling
	Hint       string `json:"hint,omitempty"`       // the remedy

	// Since is when the problem was first seen, or zero if that is not tracked.
	Since time.Time `json:"since,omitzero"`
}

// Object returns the object as "Kind namespace/name", as far as it is known.
func (f Problem) Object() string {
	if f.Name == "" || f.Kind == "" {
		return f.Kind + f.Name
	}
	return Key{Kind: f.Kind, Namespace: f.Namespace, Name: f.Name}.String()
}

// String formats the problem as one line: position, object, field, error and remedy.
func (f Problem) String() string {
	var b strings.Builder
	b.WriteString(f.File)
	if f.Line > 0 {
		fmt.Fprintf(&b, ":%d", f.Line)
	}
	b.WriteString(": ")
	if obj := f.Object(); obj != "" {
		b.WriteString(obj + ": ")
	}
	b.WriteString(f.Text())
	return b.String()
}

// Text is like String, without the position and object.
func (f Problem) Text() string {
	var b strings.Builder
	if f.Field != "" {
		b.WriteString(f.Field + ": ")
	}
	b.WriteString(f.Message)
	if f.Suggestion != "" {
		fmt.Fprintf(&b, "; did you mean %q?", f.Suggestion)
	}
	if f.Hint != "" {
		b.WriteString("; " + f.Hint)
	}
	return b.String()
}

// Identity returns the problem without its time and line numbers, including those in its message,
// which unrelated edits shift. Two problems with equal identities are the same problem.
func (f Problem) Identity() Problem {
	f.Line, f.Column, f.Since = 0, 0, time.Time{}
	f.Message = lineInText.ReplaceAllString(f.Message, "${1}0")
	return f
}

// lineInText matches a line number in a message: `at line 7`, `web.yaml:7`.
var lineInText = regexp.MustCompile(`(\bline |\.(?i:json|ya?ml):)\d+`)

// Same reports whether two problems have the same identity.
func (f Problem) Same(o Problem) bool { return f.Identity() == o.Identity() }
