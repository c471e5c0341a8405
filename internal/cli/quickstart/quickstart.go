// Package quickstart postpones a program's first garbage collection until its heap has 32 MiB. The initialization of
// Kubernetes' packages allocates 19 MB, which would take four collections in every command.
//
// That work ends before main begins, so this package has an init function. It imports only the standard library, and
// its path sorts before k8s.io, so Go initializes it first.
package quickstart

import (
	"os"
	"runtime"
	"runtime/debug"
)

// firstGCPercent is applied to Go's smallest heap, which has 4 MiB.
const firstGCPercent = 800

func init() {
	if os.Getenv("GOGC") != "" {
		return
	}
	usual := debug.SetGCPercent(firstGCPercent)
	runtime.AddCleanup(new(*int), restoreGCPercent, usual) // It runs after the first collection.
}

// restoreGCPercent sets the usual value again, unless the command has chosen its own in the meantime.
func restoreGCPercent(usual int) {
	if chosen := debug.SetGCPercent(usual); chosen != firstGCPercent {
		debug.SetGCPercent(chosen)
	}
}
