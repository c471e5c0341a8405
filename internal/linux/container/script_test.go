package container

import (
	"os"
	"testing"
)

func TestIsEntryScript(t *testing.T) {
	script := ancestor{pid: 7, binary: "bash", sameGroup: true}
	for name, test := range map[string]struct {
		chain []ancestor
		want  bool
	}{
		"process 1 itself":         {},
		"a script is process 1":    {[]ancestor{{1, "dash", true}}, true},
		"a script calls a script":  {[]ancestor{script, {1, "dash", true}}, true},
		"a script under --init":    {[]ancestor{script, {1, "docker-init", false}}, true},
		"an orphan under --init":   {[]ancestor{{1, "docker-init", false}}, false},
		"an interactive shell":     {[]ancestor{{1, "bash", false}}, false},
		"a script through exec":    {[]ancestor{script}, false},
		"a service manager's unit": {[]ancestor{script, {1, "python3", true}}, false},
	} {
		if got := isEntryScript(test.chain); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

func TestParentOf(t *testing.T) {
	if got := parentOf(os.Getpid()); got != os.Getppid() {
		t.Errorf("got %d, want %d", got, os.Getppid())
	}
}
