package claimdata

import (
	"fmt"
	"slices"
	"strings"
)

// A RefusedError names the claims that cannot get their data. Nothing was changed.
type RefusedError struct {
	Claims []string
	Causes []error // one for each claim

	// files has those of Claims that are single files.
	files []string
}

func (e *RefusedError) Error() string {
	lines := make([]string, len(e.Claims))
	for i, claim := range e.Claims {
		lines[i] = fmt.Sprintf("%s: %v", label(claim, slices.Contains(e.files, claim)), e.Causes[i])
	}
	return strings.Join(lines, "\n")
}

// Unwrap returns the causes.
func (e *RefusedError) Unwrap() []error { return e.Causes }

func (e *RefusedError) add(v *Volume, cause error) {
	if v.Kind == File {
		e.files = append(e.files, v.Claim)
	}
	e.Claims = append(e.Claims, v.Claim)
	e.Causes = append(e.Causes, cause)
}

// A HasDataError names the claims whose data a Plan would have to replace. Nothing was changed.
type HasDataError struct{ Claims []string }

func (e *HasDataError) Error() string {
	return "these claims have data on this host: " + strings.Join(e.Claims, ", ")
}

// Is matches ErrHasData.
func (*HasDataError) Is(target error) bool { return target == ErrHasData }
