package manifest

import (
	"regexp"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A Reason classifies a problem, for metrics and events.
type Reason = string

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

	ReasonDecryption       Reason = "Decryption"       // the node cannot decrypt a Secret that SOPS has encrypted
	ReasonImageUnavailable Reason = "ImageUnavailable" // an edit waits for an image that cannot be pulled
)

// A Problem is an error in one file, with its Reason and remedy. Its Object is set as far as it is
// known. The node that reports it adds the Code.
type Problem = health.Problem

// object refers to the object with that key.
func (k Key) object() health.Object {
	return health.Object{Kind: k.Kind, Namespace: k.Namespace, Name: k.Name}
}

// withSuggestion starts a remedy with the probable correct spelling, unless that is empty.
func withSuggestion(spelling string, hint shellword.Remedy) shellword.Remedy {
	if spelling == "" {
		return hint
	}
	question := shellword.Remedyf("did you mean %q?", spelling)
	if hint == "" {
		return question
	}
	return question + " " + hint
}

// Identity returns the problem without its time and line numbers, including those in its message,
// which unrelated edits shift. Two problems with equal identities are the same problem.
func Identity(p Problem) Problem {
	p.Line = 0
	p.Column = 0
	p.Origin = health.Position{}
	p.Since = time.Time{}
	p.Message = lineInText.ReplaceAllString(p.Message, "${1}0")
	return p
}

// lineInText matches a line number in a message: `at line 7`, `web.yaml:7`.
var lineInText = regexp.MustCompile(`(\bline |\.(?i:json|ya?ml):)\d+`)

// SameAs returns a function that reports whether a problem has the identity of p.
func SameAs(p Problem) func(Problem) bool {
	return func(other Problem) bool { return Identity(p) == Identity(other) }
}
