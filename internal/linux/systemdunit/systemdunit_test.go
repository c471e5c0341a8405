package systemdunit

import (
	"os"
	"strings"
	"testing"
)

func TestEnclosing(t *testing.T) {
	for name, test := range map[string]struct {
		cgroups string
		want    Unit
	}{
		"v2":               {"0::/system.slice/holdfast.service\n", "holdfast.service"},
		"v1":               {"4:memory:/system.slice/other.service\n1:name=systemd:/system.slice/edge@a.service\n", "edge@a.service"},
		"a login session":  {"0::/user.slice/user-0.slice/session-1.scope\n", ""},
		"a user's process": {"0::/user.slice/user-0.slice/user@0.service/app.slice/terminal.scope\n", ""},
		"no systemd":       {"0::/\n", ""},
	} {
		if got := enclosing(test.cgroups); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestOfAnOrdinaryProcess(t *testing.T) {
	if got := Of(t.Context(), os.Getpid()); got != "" {
		t.Errorf("got %q for a process that is no service's main process", got)
	}
}

func FuzzEnclosing(f *testing.F) {
	f.Add("0::/system.slice/holdfast.service\n")
	f.Fuzz(func(t *testing.T, cgroups string) {
		if got := string(enclosing(cgroups)); got != "" && (!strings.HasSuffix(got, ".service") || strings.Contains(got, "/")) {
			t.Errorf("got %q, which is not a service's name", got)
		}
	})
}
