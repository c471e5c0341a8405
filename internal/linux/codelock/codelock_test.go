package codelock

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// reclaimVariable makes the test binary a process under memory pressure. Its value is the file of its cgroup that
// reclaims all memory.
const reclaimVariable = "CODELOCK_TEST_RECLAIM"

func TestMain(m *testing.M) {
	file := os.Getenv(reclaimVariable)
	if file == "" {
		m.Run()
		return
	}
	if err := runUnderPressure(file); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}

// runUnderPressure prints how often it has waited for its disk: without the lock, with it, and after it.
func runUnderPressure(reclaimFile string) error {
	executable, err := Find()
	if err != nil {
		return err
	}
	majorFaults := func() int64 {
		var usage unix.Rusage
		_ = unix.Getrusage(unix.RUSAGE_SELF, &usage) // Its arguments are valid.
		return int64(usage.Majflt)                   //nolint:unconvert // It has 32 bits on some architectures.
	}
	// Under cgroup v2 the write fails with EAGAIN, because there is less to reclaim. An os.File would then wait forever.
	reclaim, err := unix.Open(reclaimFile, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	work := func(rounds int) int64 {
		before := majorFaults()
		for range rounds {
			_, _ = unix.Write(reclaim, []byte("1G"))
			regexp.MustCompile(`(\pL+) \d+`).ReplaceAllString(fmt.Sprint("round ", rounds), "$1")
		}
		return majorFaults() - before
	}

	const rounds = 20
	unlocked := work(rounds)
	if err := executable.Lock(); err != nil {
		return err
	}
	work(1) // Each page is read once more.
	locked := work(rounds)
	if err := executable.Unlock(); err != nil {
		return err
	}
	fmt.Println(unlocked, locked, work(rounds))
	return nil
}

func TestLockedCodeSurvivesReclaim(t *testing.T) {
	testenv.Need(t, "root")
	parent, reclaim := "/sys/fs/cgroup/memory", "memory.force_empty"
	if _, err := os.Stat(parent); err != nil {
		parent, reclaim = "/sys/fs/cgroup", "memory.reclaim"
	}
	// The kernel reclaims a page only from the cgroup that has read it first, so the process needs its own copy, on a disk.
	dir, err := os.MkdirTemp("/var/tmp", "codelock") //nolint:usetesting // TMPDIR may be in memory.
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, os.RemoveAll(dir)) })
	group := filepath.Join(parent, filepath.Base(dir))
	testkit.Must(t, os.Mkdir(group, 0o755))
	t.Cleanup(func() { testkit.Must(t, os.Remove(group)) })
	self, err := os.Executable()
	testkit.Must(t, err)

	cmd := exec.CommandContext(t.Context(), "sh", "-ec", `echo $$ >"$1/cgroup.procs"; cp "$2" "$3"; sync "$3"; exec "$3"`, "sh", group, self, dir+"/copy")
	cmd.Env = append(os.Environ(), reclaimVariable+"="+filepath.Join(group, reclaim))
	out, err := cmd.CombinedOutput()
	var faults []int
	for word := range strings.FieldsSeq(string(out)) {
		if n, err := strconv.Atoi(word); err == nil {
			faults = append(faults, n)
		}
	}
	if err != nil || len(faults) != 3 {
		t.Fatalf("%v: %s", err, out)
	}

	t.Logf("major faults without the lock, with it and after it: %v", faults)
	if unlocked, locked, after := faults[0], faults[1], faults[2]; locked*4 >= min(unlocked, after) {
		t.Errorf("%d major faults with the lock, want far fewer than the %d before and the %d after it", locked, unlocked, after)
	}
}
