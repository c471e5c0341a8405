package control

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// A StatusRegistry collects component states and problems for the node's report. Each component
// writes its own entry. It is safe for concurrent use; the zero value is not usable.
type StatusRegistry struct {
	mu         sync.Mutex // guards the fields below
	components []Component
	problems   map[string][]Problem // by reporter
}

// NewStatusRegistry returns a registry of the named components, in start order, all Waiting.
func NewStatusRegistry(components ...string) *StatusRegistry {
	r := &StatusRegistry{problems: map[string][]Problem{}}
	for _, name := range components {
		r.components = append(r.components, Component{Name: name, State: Waiting})
	}
	return r
}

// SetComponent records a component's state. Since changes only if the state or the message does.
func (r *StatusRegistry) SetComponent(name string, state ComponentState, message string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.components {
		c := &r.components[i]
		if c.Name == name && (c.State != state || c.Message != message) {
			*c = Component{Name: name, State: state, Since: time.Now(), Message: message}
		}
	}
}

// SetProblems replaces all problems of one reporter.
func (r *StatusRegistry) SetProblems(reporter string, problems []Problem) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problems[reporter] = problems
}

// Components returns all components in start order.
func (r *StatusRegistry) Components() []Component {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.components)
}

// Problems returns all problems, sorted by file and line. The result is never nil.
func (r *StatusRegistry) Problems() []Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := []Problem{}
	for _, problems := range r.problems {
		all = append(all, problems...)
	}
	slices.SortFunc(all, func(x, y Problem) int {
		return cmp.Or(cmp.Compare(x.File, y.File), cmp.Compare(x.Line, y.Line), cmp.Compare(x.Object, y.Object), cmp.Compare(x.Message, y.Message))
	})
	return all
}
