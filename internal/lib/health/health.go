// Package health defines the problems that a node reports to its operator.
//
// Every component reports a [Problem], and every view shows the same list of them. Each kind of
// problem has a [Code]; the codes are declared in this package, in one file for each subsystem.
//
// Everything here is a value or a pure function, and is safe for concurrent use.
package health

import (
	"strings"
	"time"
)

// A Problem is one cause of failure or risk that lasts until it is fixed. Its JSON keys are a public
// interface.
type Problem struct {
	Code     Code     `json:"code,omitempty"`
	Severity Severity `json:"severity,omitempty"`

	File   string `json:"file,omitempty"`
	Line   int    `json:"line,omitempty"`   // 1-based; 0 for the whole file
	Reason string `json:"reason,omitempty"` // for manifests, such as "UnknownField"
	Object Object `json:"object,omitzero"`
	Field  string `json:"field,omitempty"` // "spec.containers[0].image"

	Message string    `json:"message"`        // the cause, in one line
	Hint    string    `json:"hint,omitempty"` // the remedy; it says so if it erases data
	Since   time.Time `json:"since,omitzero"` // zero if unknown
}

// A Code identifies a kind of problem. Codes are a public interface.
type Code string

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

func (o Object) String() string {
	name := o.Name
	if o.Namespace != "" && name != "" {
		name = o.Namespace + "/" + name
	}
	return strings.TrimSpace(o.Kind + " " + name)
}

// MarshalText implements [encoding.TextMarshaler].
func (o Object) MarshalText() ([]byte, error) { return []byte(o.String()), nil }

// UnmarshalText implements [encoding.TextUnmarshaler]. It accepts any text, and String returns it.
func (o *Object) UnmarshalText(text []byte) error {
	kind, name, _ := strings.Cut(string(text), " ")
	*o = Object{Kind: kind, Name: name}
	if namespace, name, _ := strings.Cut(name, "/"); namespace != "" && name != "" {
		o.Namespace, o.Name = namespace, name
	}
	return nil
}
