// Package health defines the problems that a node reports to its operator.
//
// Every component reports a [Problem], and every view shows the same list of them. Each kind of
// problem has a [Code]; the codes are declared in this package, in one file for each subsystem.
//
// Everything here is a value or a pure function, and is safe for concurrent use.
package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A Problem is one cause of failure or risk that lasts until it is fixed. Its JSON keys are a public
// interface.
type Problem struct {
	Code     Code     `json:"code,omitempty"`
	Severity Severity `json:"severity,omitempty"`

	File   string `json:"file,omitempty"`
	Line   int    `json:"line,omitempty"`   // 1-based; 0 for the whole file
	Column int    `json:"column,omitempty"` // 1-based; 0 if unknown
	Reason string `json:"reason,omitempty"` // for manifests, such as "UnknownField"
	Object Object `json:"object,omitzero"`
	Field  string `json:"field,omitempty"` // "spec.containers[0].image"

	// Origin is where the field is written, if File is a kustomization that has read it from another file.
	Origin Position `json:"origin,omitzero"`

	Message string           `json:"message"`        // the cause, in one line
	Hint    shellword.Remedy `json:"hint,omitempty"` // the remedy; it says so if it erases data
	Since   time.Time        `json:"since,omitzero"` // zero if unknown

	// Silenced means that the owner has turned off notifications of the problem.
	Silenced bool `json:"silenced,omitempty"`
	// Confirmed means that the node's monitor has seen the problem for long enough to alert the owner.
	Confirmed bool `json:"-"`

	// Source names the source of pods whose content has the problem: file, http or api.
	Source string `json:"source,omitempty"`
	// Pod names one of the affected pods, in the namespace of Object.
	Pod string `json:"pod,omitempty"`
	// Image is the image that cannot be pulled, as it is written. A notification names it, but omits Message.
	Image string `json:"-"`

	// Log and Text may contain secrets. A view fills them in, if its user may read them.
	Log      Log    `json:"log,omitzero"`
	Text     string `json:"text,omitempty"`     // the content of Line
	Withheld bool   `json:"withheld,omitempty"` // set instead of Text if the line looks secret
}

// A Position is a line of a file.
type Position struct {
	File string `json:"file"`
	Line int    `json:"line"` // 1-based; 0 for the whole file
}

// A Log refers to the run of a container, in a problem's Pod, whose output explains the problem.
type Log struct {
	Container string `json:"container"`
	Previous  bool   `json:"previous,omitempty"` // as in "kubectl logs --previous"
	Tail      string `json:"tail,omitempty"`     // the last lines
}

// IsError reports whether something is broken now. A problem without a severity is an error.
func (p Problem) IsError() bool { return p.Severity != Warning }

// Position returns the line that the owner has to edit, as far as it is known.
func (p Problem) Position() Position {
	if p.Origin.File != "" {
		return p.Origin
	}
	return Position{File: p.File, Line: p.Line}
}

// Place formats the problem's position: "web.yaml:7".
func (p Problem) Place() string {
	at := p.Position()
	if at.File != "" && at.Line > 0 {
		return fmt.Sprintf("%s:%d", at.File, at.Line)
	}
	return at.File
}

// String formats the problem as one line, with its remedy.
func (p Problem) String() string { return joinKnown("; ", p.Summary(), string(p.Hint)) }

// Summary formats the problem as one line: place, object, field and cause.
func (p Problem) Summary() string {
	return joinKnown(": ", p.Place(), p.Object.String(), p.Field, p.Message)
}

func joinKnown(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), separator)
}

// A Key identifies a problem over time, while its message and severity change. Problems that are
// reported together may share a key.
type Key struct {
	Code        Code
	Object      Object
	File, Field string
}

// Key returns the problem's identity.
func (p Problem) Key() Key { return Key{p.Code, p.Object, p.File, p.Field} }

func (k Key) String() string {
	return joinKnown(" ", string(k.Code), k.Object.String(), k.File, k.Field)
}

// Sort puts errors before warnings, and orders each by file and object. Problems of the node thus
// come before those in namespaces, which they may have caused.
func Sort(problems []Problem) {
	slices.SortStableFunc(problems, func(a, b Problem) int {
		if a.IsError() != b.IsError() {
			if a.IsError() {
				return -1
			}
			return 1
		}
		return cmp.Or(
			cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line),
			cmp.Compare(a.Object.Namespace, b.Object.Namespace), cmp.Compare(a.Object.Name, b.Object.Name),
			cmp.Compare(a.Object.Kind, b.Object.Kind), cmp.Compare(a.Message, b.Message),
		)
	})
}

// Has reports whether one of the problems has the code.
func Has(problems []Problem, code Code) bool {
	return slices.ContainsFunc(problems, func(p Problem) bool { return p.Code == code })
}

// Split separates errors from warnings, and preserves their order. errors is never nil.
func Split(problems []Problem) (errors, warnings []Problem) {
	errors = []Problem{}
	for _, p := range problems {
		if p.IsError() {
			errors = append(errors, p)
		} else {
			warnings = append(warnings, p)
		}
	}
	return errors, warnings
}

// SplitSilenced separates the silenced problems from the others, and preserves their order.
func SplitSilenced(problems []Problem) (shown, silenced []Problem) {
	for _, p := range problems {
		if p.Silenced {
			silenced = append(silenced, p)
		} else {
			shown = append(shown, p)
		}
	}
	return shown, silenced
}

// A Code identifies a kind of problem. Codes are a public interface.
type Code string

// IsKnown reports whether this release has such a code.
func (c Code) IsKnown() bool { return slices.Contains(knownCodes, c) }

// A Severity says whether a problem needs attention now.
type Severity string

// The severities.
const (
	Error   Severity = "error"   // something is broken now
	Warning Severity = "warning" // something may break, or is probably not intended
)

// An Object refers to what a problem affects: an API object, or a part of the host, which has only
// a kind. Its text form is "Pod default/web", "Node n1" or "Host".
type Object struct {
	Kind, Namespace, Name string
}

// Node refers to the Node of that name.
func Node(name string) Object { return Object{Kind: "Node", Name: name} }

// Pod refers to a pod.
func Pod(namespace, name string) Object { return Object{"Pod", namespace, name} }

// ParseObject is the inverse of String. It accepts any text.
func ParseObject(text string) Object {
	kind, name, _ := strings.Cut(text, " ")
	if namespace, name, _ := strings.Cut(name, "/"); namespace != "" && name != "" {
		return Object{kind, namespace, name}
	}
	return Object{Kind: kind, Name: name}
}

func (o Object) String() string {
	name := o.Name
	if o.Namespace != "" && name != "" {
		name = o.Namespace + "/" + name
	}
	return strings.TrimSpace(o.Kind + " " + name)
}

// MarshalText implements [encoding.TextMarshaler].
func (o Object) MarshalText() ([]byte, error) { return []byte(o.String()), nil }

// UnmarshalText implements [encoding.TextUnmarshaler].
func (o *Object) UnmarshalText(text []byte) error {
	*o = ParseObject(string(text))
	return nil
}
