package page

import (
	"fmt"
	"runtime"

	"github.com/holdfast-dev/holdfast/bench/procfs"
)

// Head is the first paragraph of a part: the hardware, the statistic, such as
// "Median of 5", and the command that repeats it. Call it before the run, because it reads the load.
func Head(part, taken string) (string, error) {
	m, err := procfs.ReadMachine(runtime.NumCPU())
	if err != nil {
		return "", fmt.Errorf("say where this is measured: %w", err)
	}
	return fmt.Sprintf("%s, %d cores; Linux %s; %s; load before the run %s. %s rounds. Repeat with `bench/run %s`.\n\n",
		m.CPU, m.Cores, m.Kernel, runtime.Version(), m.Load, taken, part), nil
}
