package rollout

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A User is a workload of another application, through which a trial may judge a ConfigMap or Secret.
type User struct {
	// Changing is set while the workload does not run a version that is known to work.
	Changing bool
	// Served is set if it had a ready pod before that change.
	Served bool
}

// Follow updates the workloads of other applications in a trial. userOf returns nil for one that the trial may
// not watch. Follow must be called before each observation.
//
// The trial waits for a user that is changing, because a failure then says nothing about the shared object. If
// the user still fails after its rollback, the shared object is the cause. A user that was down before both
// changes decides nothing.
func (t *Trial) Follow(userOf func(health.Object) *User) {
	t.Members = slices.DeleteFunc(t.Members, func(m *Member) bool {
		if !m.Foreign {
			return false
		}
		user := userOf(m.Object)
		if user == nil || (m.Ready == 0 && !user.Served) {
			return true
		}
		m.Ready = max(m.Ready, 1)
		if m.changing = user.Changing; m.changing {
			m.clocks = clocks{}
		}
		return false
	})
}

// Served reports whether a workload had a ready pod before the edit. t may be nil.
func (t *Trial) Served(object health.Object) bool {
	return t != nil && slices.ContainsFunc(t.Members, func(m *Member) bool { return m.Object == object && m.Ready > 0 })
}

func (t *Trial) awaitsUser() bool {
	return !t.NoWait && slices.ContainsFunc(t.Members, func(m *Member) bool { return m.changing })
}
