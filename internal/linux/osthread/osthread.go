// Package osthread runs functions that change their thread's namespaces or priority, without affecting the rest of
// the process. Each call has its own thread, which ends with it.
package osthread

import (
	"fmt"
	"runtime"

	"golang.org/x/sys/unix"
)

// Run calls f on a new thread, and returns its error.
func Run(f func() error) error {
	result := make(chan error)
	go func() {
		// The thread stays locked, so that it ends with the goroutine.
		runtime.LockOSThread()
		if unix.Gettid() != unix.Getpid() {
			result <- f()
			return
		}
		// The main thread never ends, and /proc/self describes it. While this goroutine occupies the main thread,
		// the next attempt gets another thread.
		defer runtime.UnlockOSThread()
		result <- Run(f)
	}()
	return <-result
}

// RunUnshared calls f on a new thread that has a private mount namespace, and the other new namespaces that flags
// selects. No mount or unmount propagates into or out of that namespace.
func RunUnshared(flags int, f func() error) error {
	return Run(func() error {
		if err := unix.Unshare(flags | unix.CLONE_NEWNS); err != nil {
			return fmt.Errorf("create namespaces: %w", err)
		}
		if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
			return fmt.Errorf("change the propagation of mounts: %w", err)
		}
		return f()
	})
}
