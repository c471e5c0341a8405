package container

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"

	"k8s.io/utils/cpuset"
)

// Limits are the limits of the container. A field is 0 if there is none, as on a host.
type Limits struct {
	Memory int64 // bytes
	// MilliCPU is the CPU quota or the size of the cpuset, whichever is smaller.
	MilliCPU int64
	// Cgroup is the container's cgroup if the container sees the host's hierarchy, and otherwise "". The cgroups of
	// pods are then beside it, not below it.
	Cgroup string
}

// unlimited is below the number that cgroup v1 reports for "no limit", and above any real one.
const unlimited = 1 << 62

// ReadLimits returns the limits of the container, including memory.high, above which the kernel throttles it.
func ReadLimits() Limits {
	own := ""
	if Detect() != None { // on a host, a service's limits are not meant for pods
		own = readText("/proc/self/cgroup")
	}
	return readLimits(os.DirFS("/sys"), own)
}

// ownCgroup matches the line of /proc/self/cgroup for the memory controller: that of v1, which comes first, or v2.
var ownCgroup = regexp.MustCompile(`(?m)^\d+:(?:memory)?:(/.*)$`)

// readLimits returns the limits at the top of the hierarchy, unless that is the host's root. It then returns the
// lowest limits from this process's cgroup upwards. procCgroup is the content of /proc/self/cgroup.
func readLimits(sys fs.FS, procCgroup string) Limits {
	var limits Limits
	if match := ownCgroup.FindStringSubmatch(procCgroup); match != nil && match[1] != "/" && isHostHierarchy(sys) {
		limits.Cgroup = match[1]
	}
	for group := path.Join("/", limits.Cgroup); ; group = path.Dir(group) {
		hard := hardLimits(sys, group)
		high := numberAt(readWords(sys, group, "memory.high"), 0)
		limits.Memory = lower(limits.Memory, lower(hard.Memory, high))
		limits.MilliCPU = lower(limits.MilliCPU, hard.MilliCPU)
		if group == "/" {
			return limits
		}
	}
}

// isHostHierarchy recognizes the kernel's root cgroup: only that lacks a type in v2, and has a release agent in v1.
func isHostHierarchy(sys fs.FS) bool {
	has := func(name string) bool {
		_, err := fs.Stat(sys, "fs/cgroup/"+name)
		return err == nil
	}
	return has("memory/release_agent") || has("cgroup.controllers") && !has("cgroup.type")
}

// lower returns the lower of two limits, where 0 is no limit.
func lower(a, b int64) int64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// readWords returns the words of the first file of a cgroup that exists. A name of v1 begins with its controller.
func readWords(sys fs.FS, group string, names ...string) []string {
	for _, name := range names {
		controller, file := path.Split(name)
		if data, err := fs.ReadFile(sys, path.Join("fs/cgroup", controller, group, file)); err == nil {
			return strings.Fields(string(data))
		}
	}
	return nil
}

func hardLimits(sys fs.FS, group string) Limits {
	read := func(names ...string) []string { return readWords(sys, group, names...) }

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
	if allowed < countCPUs(string(online)) {
		limits.MilliCPU = lower(limits.MilliCPU, allowed*1000)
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
