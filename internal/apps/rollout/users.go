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

// Follow tells a trial which workloads of other applications it may watch. It must be called before each
// observation.
//
// The trial waits for a user that is changing, because a failure then says nothing about the shared object. If
// the user still fails after its rollback, the shared object is the cause. A user that was down before both
// changes decides nothing.
func (t *Trial) Follow(users map[health.Object]User) {
	t.Members = slices.DeleteFunc(t.Members, func(m *Member) bool {
		user, exists := users[m.Object]
		return m.Foreign && (!exists || (m.Ready == 0 && !user.Served))
	})
	for _, m := range t.Members {
		if m.Foreign {
			m.Ready = max(m.Ready, 1)
			m.changing = users[m.Object].Changing
		}
		if m.changing {
			m.clocks = clocks{}
		}
	}
}

// Served reports whether a workload had a ready pod before the edit. t may be nil.
func (t *Trial) Served(object health.Object) bool {
	return t != nil && slices.ContainsFunc(t.Members, func(m *Member) bool { return m.Object == object && m.Ready > 0 })
}

func (t *Trial) awaitsUser() bool {
	return !t.NoWait && slices.ContainsFunc(t.Members, func(m *Member) bool { return m.changing })
}
