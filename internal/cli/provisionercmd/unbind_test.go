package provisionercmd

import (
	"runtime"
	"syscall"
	"testing"
)

// A signal that is not handled kills the test. One that a thread sends to itself arrives before the call returns.
func TestUnbindIsUninterruptible(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	ctx, stop := uninterruptible(t.Context())
	defer stop()
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
		if err := syscall.Tgkill(syscall.Getpid(), syscall.Gettid(), signal); err != nil || ctx.Err() != nil {
			t.Errorf("%v: got %v and %v, want it ignored", signal, err, ctx.Err())
		}
	}
}
