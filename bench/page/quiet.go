package page

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/bench/procfs"
)

// The load average does not show whether a host is quiet, because it lags by minutes.
const (
	// maxBusyCores is the CPU that a quiet host may use during quietPeriod.
	maxBusyCores = 0.2
	quietPeriod  = 5 * time.Second
	// quietAttempts allows the kernel to remove the namespaces and files of the previous benchmark.
	quietAttempts = 6
)

// A cpuClock returns how long the host's CPUs have been busy.
type cpuClock func() (time.Duration, error)

// RequireQuiet waits half a minute at most for the host to be quiet, and returns an error if it stays
// busy. Other load distorts even the ratios of CPU times.
func RequireQuiet(ctx context.Context) error { return requireQuiet(ctx, procfs.HostCPU) }

func requireQuiet(ctx context.Context, hostCPU cpuClock) error {
	var cores float64
	for range quietAttempts {
		var err error
		if cores, err = procfs.BusyCores(ctx, hostCPU, quietPeriod); err != nil {
			return fmt.Errorf("measure the host's CPU usage: %w", err)
		}
		if cores <= maxBusyCores {
			return nil
		}
	}
	return fmt.Errorf("the host is busy: it uses %.2f cores, and a table is written only up to %.2f; "+
		"stop the other work, or pass any of the benchmark's flags to bench/run to only print the results", cores, maxBusyCores)
}
