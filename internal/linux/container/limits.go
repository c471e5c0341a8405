package container

import (
	"io/fs"
	"os"
	"strconv"
	"strings"

	"k8s.io/utils/cpuset"
)

// Limits are the limits of the container. A field is 0 if there is none, as on a host.
type Limits struct {
	Memory   int64 // bytes
	MilliCPU int64 // by a quota, or by a set of CPUs
}

// unlimited is below the number that cgroup v1 reports for "no limit", and above any real one.
const unlimited = 1 << 62

// ReadLimits returns the limits of the cgroup at the top of the visible hierarchy.
func ReadLimits() Limits { return readLimits(os.DirFS("/sys")) }

func readLimits(sys fs.FS) Limits {
	// read returns the words of the first file that exists. The names are those of cgroup v2, and then of v1.
	read := func(names ...string) []string {
		for _, name := range names {
			if data, err := fs.ReadFile(sys, "fs/cgroup/"+name); err == nil {
				return strings.Fields(string(data))
			}
		}
		return nil
	}

	var limits Limits
	if memory := positive(read("memory.max", "memory/memory.limit_in_bytes"), 0); memory < unlimited {
		limits.Memory = memory
	}
	quota := append(read("cpu.max", "cpu/cpu.cfs_quota_us"), read("cpu/cpu.cfs_period_us")...)
	if period := positive(quota, 1); period > 0 {
		limits.MilliCPU = positive(quota, 0) * 1000 / period
	}

	online, _ := fs.ReadFile(sys, "devices/system/cpu/online") // without it, the set is no limit
	allowed := countCPUs(strings.Join(read("cpuset.cpus.effective", "cpuset/cpuset.effective_cpus"), ""))
	isConfined := allowed > 0 && allowed < countCPUs(string(online))
	if isConfined && (limits.MilliCPU == 0 || allowed*1000 < limits.MilliCPU) {
		limits.MilliCPU = allowed * 1000
	}
	return limits
}

// positive returns one of the words as a number, or 0 if it is none or is negative.
func positive(words []string, i int) int64 {
	if i >= len(words) {
		return 0
	}
	n, _ := strconv.ParseInt(words[i], 10, 64) // "max" is 0
	return max(n, 0)
}

func countCPUs(list string) int64 {
	set, _ := cpuset.Parse(strings.TrimSpace(list)) // empty on error
	return int64(set.Size())
}
