package rollout

import "testing"

func TestSystemFilesPreventNoRollback(t *testing.T) {
	if got := storageOf(parse(t, web("app", mount, "volumes: [{name: v, hostPath: {path: /etc/localtime}}]"))); got != "" {
		t.Errorf("got the data %q, want none", got)
	}
}
