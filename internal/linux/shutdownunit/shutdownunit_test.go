package shutdownunit

import (
	"testing"
	"time"
)

func TestEnclosingUnit(t *testing.T) {
	for _, c := range []struct{ name, cgroups, want string }{
		{"a service", "0::/system.slice/holdfast.service\n", "holdfast.service"},
		{"a login session", "0::/user.slice/user-1000.slice/session-3.scope\n", "session-3.scope"},
		{"a desktop's terminal", "0::/user.slice/user-1000.slice/user@1000.service/app.slice/vte-spawn-1.scope\n", "user@1000.service"},
		{"cgroup v1", "4:memory:/other.service\n1:name=systemd:/system.slice/ssh.service\n", "ssh.service"},
		{"no unit", "0::/\n", ""},
	} {
		if got := enclosingUnit(c.cgroups); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestMatches(t *testing.T) {
	u := Unit{Command: []string{"/bin/holdfast", "/srv/$a"}, Timeout: time.Second}
	for _, c := range []struct {
		name     string
		property string
		value    any
		want     bool
	}{
		{"unchanged", "ActiveState", "active", true},
		{"further dependencies", "After", []string{"a.mount", "session-1.scope"}, true},
		{"being removed", "ActiveState", "deactivating", false},
		{"another timeout", "TimeoutStopUSec", uint64(1), false},
		{"another command", "ExecStop", [][]any{{"/bin/other", []string{"/bin/other"}}}, false},
		{"another environment", "Environment", []string{"A=b"}, false},
		{"a missing dependency", "After", []string{"b.mount"}, false},
	} {
		present := map[string]any{
			"ActiveState":     "active",
			"TimeoutStopUSec": uint64(1e6),
			"ExecStop":        [][]any{{"/bin/holdfast", []string{"/bin/holdfast", "/srv/$$a"}}},
			"After":           []string{"a.mount"},
		}
		present[c.property] = c.value
		if got := u.matches(present, []string{"a.mount"}); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
