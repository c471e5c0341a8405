package heapkeeper

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// A region is a range of the process's addresses.
type region struct{ start, end uint64 }

// A mapping is an entry of /proc/PID/smaps.
type mapping struct {
	region
	permissions string
	file        string // device and inode
	modified    bool   // it has private copies of pages, as a dynamic linker or a debugger makes
}

func parseMappings(smaps string) (all []mapping) {
	for line := range strings.Lines(smaps) {
		switch f := strings.Fields(line); {
		case len(f) >= 5 && !strings.HasSuffix(f[0], ":"): // range, permissions, offset, device, inode
			all = append(all, mapping{region: parseRegion(f[0]), permissions: f[1], file: f[3] + " " + f[4]})
		case len(f) >= 2 && len(all) > 0 && (f[0] == "Anonymous:" || f[0] == "Swap:") && f[1] != "0":
			all[len(all)-1].modified = true
		}
	}
	return all
}

// parseRegion parses START-END, and returns the zero region for anything else.
func parseRegion(text string) region {
	first, last, _ := strings.Cut(text, "-")
	start, errStart := strconv.ParseUint(first, 16, 64)
	end, errEnd := strconv.ParseUint(last, 16, 64)
	if errStart != nil || errEnd != nil || end <= start {
		return region{}
	}
	return region{start, end}
}

// A program is the code and the constants of a process: what it can read again from its binary.
type program []region

// programAt returns the unmodified, read-only mappings of the file that is mapped at the address code.
func programAt(all []mapping, code uint64) (p program) {
	i := slices.IndexFunc(all, func(m mapping) bool { return m.start <= code && code < m.end })
	if i < 0 || strings.HasSuffix(all[i].file, " 0") { // a packed binary is in anonymous memory
		return nil
	}
	for _, m := range all {
		if m.file == all[i].file && !m.modified && (m.permissions == "r--p" || m.permissions == "r-xp") {
			p = append(p, m.region)
		}
	}
	return p
}

// releaseProgram removes the pages of the binary from the resident set. They stay in the page
// cache, where the kernel evicts them before mapped pages, and return when they are used.
func releaseProgram() error {
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		return err
	}
	code, _, _, _ := runtime.Caller(0)
	for _, r := range programAt(parseMappings(string(smaps)), uint64(code)) {
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, uintptr(r.start), uintptr(r.end-r.start), unix.MADV_DONTNEED); errno != 0 {
			return fmt.Errorf("madvise %x-%x: %w", r.start, r.end, errno)
		}
	}
	return nil
}

// residentFileBytes returns the part of the resident set that files back, or 0 if it is unknown.
func residentFileBytes() int64 {
	statm, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return 0
	}
	var size, resident, shared int64
	if _, err := fmt.Sscan(string(statm), &size, &resident, &shared); err != nil {
		return 0
	}
	return shared * int64(os.Getpagesize())
}
