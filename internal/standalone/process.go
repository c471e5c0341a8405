package standalone

import (
	"cmp"
	"net/netip"
	"os"
	"os/signal"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
)

// isolateProcess resets the process attributes that would pass from the caller's shell through
// containerd to the pods.
func isolateProcess() {
	unix.Umask(0o022)
	// An ignored signal, as under nohup, stays ignored across exec. A caught signal does not.
	if signal.Ignored(unix.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), unix.SIGHUP)
	}
	resetIgnoredSignals()
}

// resetIgnoredSignals restores the default action of the ignored signals that Go does not handle. These
// are the signals of job control, and libc's own signals, which glibc's posix_spawn sets to ignored in
// every child of make. Package signal can neither query nor reset them.
func resetIgnoredSignals() {
	const (
		signals = 64 // _NSIG
		ignore  = 1  // SIG_IGN
	)
	// sigaction is at least as large as the kernel's struct. The zero value is the default action.
	type sigaction struct {
		handler uintptr
		_       [3]uint64
	}
	// swap sets the action of a signal, unless action is nil, and returns the previous action.
	swap := func(sig uintptr, action *sigaction) (old sigaction) {
		// x/sys has no wrapper; the call fails only for an invalid signal.
		_, _, _ = unix.RawSyscall6(unix.SYS_RT_SIGACTION, sig, uintptr(unsafe.Pointer(action)), uintptr(unsafe.Pointer(&old)), signals/8, 0, 0)
		return old
	}
	for sig := uintptr(1); sig <= signals; sig++ {
		if swap(sig, nil).handler == ignore {
			swap(sig, &sigaction{})
		}
	}
}

// bypassProxy exempts the node's own networks from any proxy in the environment. The API server's
// clients of the kubelet and of aggregated APIs offer no other way to do that.
func bypassProxy(networks ...netip.Prefix) error {
	if len(registries.ProxyOf(os.Environ())) == 0 {
		return nil
	}
	var exempt []string
	if configured := cmp.Or(os.Getenv("NO_PROXY"), os.Getenv("no_proxy")); configured != "" {
		exempt = append(exempt, configured)
	}
	for _, network := range networks {
		if network.IsValid() { // IPv6 is optional
			exempt = append(exempt, network.Masked().String())
		}
	}
	list := strings.Join(exempt, ",")
	if err := os.Setenv("NO_PROXY", list); err != nil {
		return err
	}
	return os.Setenv("no_proxy", list)
}
