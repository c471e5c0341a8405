package control

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A StatusRegistry collects component states and problems for the node's report. Each component
// writes its own entry. It is safe for concurrent use; the zero value is not usable.
type StatusRegistry struct {
	mu         sync.Mutex // guards the fields below
	components []Component
	problems   map[string][]health.Problem // by reporter
}

// NewStatusRegistry returns a registry of the named components, in start order, all Waiting.
func NewStatusRegistry(components ...string) *StatusRegistry {
	r := &StatusRegistry{problems: map[string][]health.Problem{}}
	for _, name := range components {
		r.components = append(r.components, Component{Name: name, State: Waiting})
	}
	return r
}

// SetComponent records a component's state. Its field Since changes only if the state or the message does.
func (r *StatusRegistry) SetComponent(name string, state ComponentState, message string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.components {
		c := &r.components[i]
		hasChanged := c.State != state || c.Message != message
		if c.Name == name && hasChanged {
			*c = Component{Name: name, State: state, Since: time.Now(), Message: message}
		}
	}
}

// SetProblems replaces all problems of one reporter, which is any name that the caller chooses for itself.
// A problem whose field Since is zero gets the time at which it was first reported.
func (r *StatusRegistry) SetProblems(reporter string, problems []health.Problem) {
	r.mu.Lock()
	defer r.mu.Unlock()
	problems = slices.Clone(problems)
	before := r.problems[reporter]
	for i, p := range problems {
		since := time.Now()
		j := slices.IndexFunc(before, func(b health.Problem) bool { return b.Key() == p.Key() })
		if j >= 0 {
			since = before[j].Since
		}
		problems[i].Since = cmp.Or(p.Since, since)
	}
	r.problems[reporter] = problems
}

// Reporter returns a function that calls SetProblems. The function assigns object to each problem
// that names no object.
func (r *StatusRegistry) Reporter(reporter string, object health.Object) func([]health.Problem) {
	return func(problems []health.Problem) {
		problems = slices.Clone(problems)
		for i, p := range problems {
			problems[i].Object = cmp.Or(p.Object, object)
		}
		r.SetProblems(reporter, problems)
	}
}

// Components returns all components in start order.
func (r *StatusRegistry) Components() []Component {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.components)
}

// Problems returns the problems of all reporters, as [health.Merge] joins them.
func (r *StatusRegistry) Problems() []health.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	return health.Merge(slices.Collect(maps.Values(r.problems))...)
}
