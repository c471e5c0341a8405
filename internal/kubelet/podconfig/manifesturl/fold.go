package manifesturl

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A payload is the parsed body of one response.
type payload struct {
	documents []manifest.Document
	problems  []manifest.Problem
	// partial is set if the body may be truncated. A partial payload removes nothing.
	partial bool
	signed  *signed // nil if no signature is required
}

// signed is a body and its signature, saved for verification after a restart.
type signed struct {
	Body      []byte `json:"body"`
	Signature []byte `json:"signature"`
}

// state is what carries over from one request to the next.
type state struct {
	active   map[manifest.Key]entry
	problems []manifest.Problem // the problems of the last payload's documents
	outage   *manifest.Problem  // set if the last request failed
	partial  bool               // the last payload was partial
	known    bool               // a payload has arrived, in this run or an earlier one
	set      Set                // derived from the fields above
}

// An entry is an active document.
type entry struct {
	document manifest.Document
	retained bool    // invalid in the last payload, or missing from a partial one
	signed   *signed // the response that provided the document
}

// fold computes the active documents after a response:
//
//   - An invalid document affects only itself, and its last valid version is retained.
//   - A document missing from a complete payload is removed at once.
//   - A document missing from a partial payload is retained; see [partial].
//   - Among documents with the same key, the active document wins, then the first.
func fold(prev state, body payload, now time.Time) state {
	next := state{active: map[manifest.Key]entry{}, problems: slices.Clone(body.problems), partial: body.partial}
	usable := len(body.documents) > 0 || !body.partial
	next.known = prev.known || usable

	for _, d := range body.documents {
		first, isDuplicate := next.active[d.Key]
		active := prev.active[d.Key].document
		switch {
		case !isDuplicate:
			next.active[d.Key] = entry{document: d, signed: body.signed}
		case sameContent(d, active) && !sameContent(first.document, active): // the later duplicate is the active one
			next.active[d.Key] = entry{document: d, signed: body.signed}
			next.problems = append(next.problems, duplicate(first.document, d))
		default:
			next.problems = append(next.problems, duplicate(d, first.document))
		}
	}

	invalid := map[manifest.Key]bool{}
	for _, f := range body.problems {
		invalid[keyOf(f)] = true
	}
	for key, e := range prev.active {
		_, present := next.active[key]
		mayStillBeDesired := body.partial || invalid[key]
		if !present && mayStillBeDesired {
			e.retained = true
			next.active[key] = e
		}
	}
	return next.deriveSet(prev, now)
}

// sameContent reports whether two documents were written with the same content.
func sameContent(a, b manifest.Document) bool { return bytes.Equal(a.Written, b.Written) }

func duplicate(d, winner manifest.Document) manifest.Problem {
	return d.Problem(manifest.ReasonDuplicate, "metadata.name",
		fmt.Sprintf("duplicate %s name: line %d already defines it", d.Key.Kind, winner.Line),
		"rename or delete one of the two")
}

// keyOf returns the key of the pod that a problem refers to.
func keyOf(f manifest.Problem) manifest.Key {
	return manifest.Key{Kind: f.Object.Kind, Namespace: cmp.Or(f.Object.Namespace, manifest.DefaultNamespace), Name: f.Object.Name}
}

// requestFailed retains every document and adds the problem.
func (s state) requestFailed(f manifest.Problem, now time.Time) state {
	next := s
	next.outage = &f
	return next.deriveSet(s, now)
}

// unchanged returns the state after an unchanged response.
func (s state) unchanged(now time.Time) state {
	next := s
	next.outage = nil
	return next.deriveSet(s, now)
}

// deriveSet returns s with its set computed from the other fields. A problem that prev already had
// retains its Since, and a new problem is dated now.
func (s state) deriveSet(prev state, now time.Time) state {
	problems := slices.Clone(s.problems)
	if s.outage != nil {
		problems = append(problems, *s.outage)
	}
	s.set = Set{Known: s.known, Problems: withSince(problems, prev.set.Problems, now)}
	for key, e := range s.active {
		s.set.Documents = append(s.set.Documents, e.document)
		if e.retained || s.outage != nil {
			s.set.Kept = append(s.set.Kept, key)
		}
	}
	slices.SortFunc(s.set.Documents, func(a, b manifest.Document) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Key.String(), b.Key.String()))
	})
	slices.SortFunc(s.set.Kept, func(a, b manifest.Key) int { return cmp.Compare(a.String(), b.String()) })
	return s
}

// failed returns why the last response is unusable, and since when.
func (s state) failed() (why string, since time.Time) {
	for _, f := range s.set.Problems {
		if s.outage != nil && manifest.Identity(f) == manifest.Identity(*s.outage) {
			return f.Message, f.Since
		}
	}
	if s.partial && len(s.set.Problems) > 0 {
		return "the response may be truncated, so no pod is removed: " + s.set.Problems[0].String(), s.set.Problems[0].Since
	}
	return "", time.Time{}
}

// withSince sorts problems and sets the time at which each was first seen.
func withSince(problems, before []manifest.Problem, now time.Time) []manifest.Problem {
	since := make(map[manifest.Problem]time.Time, len(before))
	for _, f := range before {
		since[manifest.Identity(f)] = f.Since
	}
	for i, f := range problems {
		problems[i].Since = now
		if t, ok := since[manifest.Identity(f)]; ok {
			problems[i].Since = t
		}
	}
	slices.SortStableFunc(problems, func(a, b manifest.Problem) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column), cmp.Compare(a.Message, b.Message))
	})
	return problems
}
