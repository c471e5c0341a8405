package manifestdir

import (
	"bytes"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A gate delays valid edits until they can take effect.
type gate interface {
	// Delay returns the keys of the edits that must wait, each with a problem or nil. It must not block.
	Delay(edits map[manifest.Key]manifest.Edit) map[manifest.Key]*manifest.Problem
	// Changed fires when Delay may have a new result.
	Changed() <-chan struct{}
}

// openGate is the gate that delays nothing.
type openGate struct{}

func (openGate) Delay(map[manifest.Key]manifest.Edit) map[manifest.Key]*manifest.Problem { return nil }

func (openGate) Changed() <-chan struct{} { return nil }

// edits returns the documents whose content differs from prev.
func (s *state) edits(prev state) map[manifest.Key]manifest.Edit {
	edits := map[manifest.Key]manifest.Edit{}
	for key, e := range s.active {
		old, ok := prev.active[key]
		if ok && !bytes.Equal(old.document.Written, e.document.Written) {
			edits[key] = manifest.Edit{Old: old.document, New: e.document}
		}
	}
	return edits
}

// revert restores the previous version of the delayed documents, and adds their problems. That
// version is saved like any other, so it also outlasts a restart.
func (s *state) revert(prev state, delayed map[manifest.Key]*manifest.Problem, now time.Time) {
	if len(delayed) == 0 {
		return
	}
	for key, problem := range delayed {
		s.active[key] = entry{document: prev.active[key].document, retained: problem != nil}
		if problem != nil {
			s.problems = append(s.problems, *problem)
		}
	}
	s.problems = withSince(s.problems, prev.set.Problems, now)
	set := s.makeSet(s.problems)
	s.set.Documents = set.Documents
	s.set.Problems = set.Problems
	s.set.Kept = set.Kept
}
