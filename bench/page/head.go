package page

import (
	"fmt"
	"runtime"

	"github.com/holdfast-dev/holdfast/bench/procfs"
)

// Head returns the first paragraph of results that are only printed: the hardware, the load, the
// statistic, such as "Median of 5", and the command that repeats the run. Call it before the run.
func Head(part, taken string) (string, error) {
	m, err := procfs.ReadMachine(runtime.NumCPU())
	if err != nil {
		return "", fmt.Errorf("describe the host: %w", err)
	}
	return fmt.Sprintf("%s, %d cores; Linux %s; %s; load before the run %s. %s rounds. Repeat with `bench/run %s`.\n\n",
		m.CPU, m.Cores, m.Kernel, runtime.Version(), m.Load, taken, part), nil
}
