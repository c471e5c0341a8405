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
	Memory int64 // bytes
	// MilliCPU is the CPU quota or the size of the cpuset, whichever is smaller.
	MilliCPU int64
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
	if memory := numberAt(read("memory.max", "memory/memory.limit_in_bytes"), 0); memory < unlimited {
		limits.Memory = memory
	}
	// cgroup v2 has the quota and the period in one file, and v1 has a file for each.
	quotaAndPeriod := read("cpu.max", "cpu/cpu.cfs_quota_us")
	quotaAndPeriod = append(quotaAndPeriod, read("cpu/cpu.cfs_period_us")...)
	if period := numberAt(quotaAndPeriod, 1); period > 0 {
		limits.MilliCPU = numberAt(quotaAndPeriod, 0) * 1000 / period
	}

	// A cpuset is a limit only if it is known to have fewer CPUs than the host.
	online, _ := fs.ReadFile(sys, "devices/system/cpu/online")
	effective := read("cpuset.cpus.effective", "cpuset/cpuset.effective_cpus")
	allowed := countCPUs(strings.Join(effective, ""))
	isConfined := allowed > 0 && allowed < countCPUs(string(online))
	if isConfined && (limits.MilliCPU == 0 || allowed*1000 < limits.MilliCPU) {
		limits.MilliCPU = allowed * 1000
	}
	return limits
}

// numberAt returns words[i] as a number. It returns 0 if the word is missing, not a number or negative.
func numberAt(words []string, i int) int64 {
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
