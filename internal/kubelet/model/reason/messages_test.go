package reason

import (
	"io/fs"
	"testing"
	"time"
)

func TestMessagesAreClassified(t *testing.T) {
	isLiveness := func(message string) bool { return ProbeIn(message) == LivenessProbe }
	for _, tt := range []struct {
		is      func(string) bool
		message string
		want    bool
	}{
		{isLiveness, ProbeFailed("Liveness", "no response"), true},
		{isLiveness, ProbeErrored("Liveness", fs.ErrNotExist), true},
		{isLiveness, ProbeFailed("Readiness", "Liveness probe failed"), false},
		{IsEmptyDirExceeded, EmptyDirExceeded("cache", time.Second), true},
		{IsEmptyDirExceeded, "The node was low on resource: memory. ", false},
		{IsMayRunAsRoot, MayRunAsRoot("image will run as root"), true},
		{IsMayRunAsRoot, "couldn't find key runAsNonRoot in ConfigMap default/settings", false},
		{MountAwaitsOwner, HostPathUnusable("Directory", fs.ErrNotExist).Error(), true},
		{MountAwaitsOwner, HostPathMismatch("/srv", "File", "directory").Error(), true},
		{MountAwaitsOwner, "ConfigMap default/settings: " + NotFound, true},
		{MountAwaitsOwner, `volume "not-found": the device is busy`, false},
	} {
		if got := tt.is(tt.message); got != tt.want {
			t.Errorf("%s: got %t, want %t", tt.message, got, tt.want)
		}
	}
}
