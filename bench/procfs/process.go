package procfs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// tick is the unit of times in /proc (USER_HZ).
const tick = 10 * time.Millisecond

// A Process is one process and its resource usage. Sizes are in bytes.
type Process struct {
	Usage
	PID        int
	Name       string // base name of the first argument
	PageTables int64
	Peak       int64         // resident, since its start or [ResetPeak]
	ChildCPU   time.Duration // of the children that it has reaped
}

// Processes reads all processes of the caller's PID namespace, except kernel threads and zombies.
func Processes() ([]Process, error) {
	dirs, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return nil, err
	}
	var all []Process
	for _, dir := range dirs {
		p, err := readProcess(dir)
		if err == nil {
			all = append(all, p)
		} else if hasMemory(dir) {
			return nil, fmt.Errorf("read %s: %w", dir, err)
		}
	}
	return all, nil
}

// hasMemory reports whether a process still has an address space.
func hasMemory(dir string) bool {
	_, err := os.Readlink(filepath.Join(dir, "exe"))
	return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ESRCH)
}

func readProcess(dir string) (p Process, err error) {
	text := map[string]string{}
	for _, name := range []string{"cmdline", "stat", "status"} {
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return p, err
		}
		text[name] = string(data)
	}
	command, _, _ := strings.Cut(text["cmdline"], "\x00")
	p.Name = filepath.Base(command)
	var errs [5]error
	p.PID, errs[0] = strconv.Atoi(filepath.Base(dir))
	p.Usage, errs[1] = ReadUsage(p.PID)
	p.PageTables, errs[2] = kibField(text["status"], "VmPTE:")
	p.ChildCPU, errs[3] = childCPU(text["stat"])
	p.Peak, errs[4] = kibField(text["status"], "VmHWM:")
	return p, errors.Join(errs[:]...)
}

// ResetPeak lowers the Peak of a process to its present resident memory.
func ResetPeak(pid int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0o200)
}

// Written returns the bytes that a process and the children that it has reaped have written to disks, in whole pages.
func Written(pid int) (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if err != nil {
		return 0, err
	}
	return numberField(string(text), "write_bytes:")
}

// childCPU returns the sum of cutime and cstime in the text of /proc/PID/stat.
func childCPU(stat string) (time.Duration, error) {
	// The command name may contain spaces and parentheses.
	return sumTicks(stat[strings.LastIndexByte(stat, ')')+1:], 13, 14)
}

// HostCPU returns how long the host's CPUs have been busy, including kernel threads and interrupts.
func HostCPU() (time.Duration, error) {
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, err
	}
	return busyTime(string(stat))
}

// BusyCores returns the mean number of busy cores during the next period, by a clock such as HostCPU.
func BusyCores(ctx context.Context, hostCPU func() (time.Duration, error), period time.Duration) (float64, error) {
	began := time.Now()
	before, err := hostCPU()
	if err != nil {
		return 0, err
	}
	if !retry.Sleep(ctx, period) {
		return 0, ctx.Err()
	}
	after, err := hostCPU()
	if err != nil {
		return 0, err
	}
	return (after - before).Seconds() / time.Since(began).Seconds(), nil
}

// busyTime returns the sum of user, nice, system, irq and softirq in the text of /proc/stat.
func busyTime(stat string) (time.Duration, error) {
	total, _, _ := strings.Cut(stat, "\n")
	return sumTicks(total, 1, 2, 3, 6, 7)
}

// sumTicks adds up the fields of a line that have the given indexes.
func sumTicks(line string, indexes ...int) (time.Duration, error) {
	fields := strings.Fields(line)
	var sum time.Duration
	for _, i := range indexes {
		if i >= len(fields) {
			return 0, fmt.Errorf("no field %d in %q", i+1, line)
		}
		ticks, err := strconv.ParseInt(fields[i], 10, 64)
		if err != nil {
			return 0, fmt.Errorf("field %d: %w", i+1, err)
		}
		sum += time.Duration(ticks) * tick
	}
	return sum, nil
}
