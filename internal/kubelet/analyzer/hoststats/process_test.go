package hoststats

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/cadvisormetrics"
)

const (
	processStatText   = "42 (a (b) c) S 1 42 42 0 -1 4194560 1500 7 3 0 250 50 9 9 20 0 12 0 500 1000 2000 18446744073709551615 0 0 0 0 0 0 0 0 0 0 0 0 17 1 0 0 0 0 0\n"
	processStatusText = "Name:\ta (b) c\nVmPeak:\t 9999 kB\nVmRSS:\t  2048 kB\nRssAnon:\t 1024 kB\nVmSwap:\t    4 kB\n"
)

func TestProcess(t *testing.T) {
	host := fakeHost(t, map[string]string{
		"proc/stat": "btime 1700000000\n", "proc/42/stat": processStatText, "proc/42/status": processStatusText,
		"proc/43/stat": processStatText, "proc/43/status": "Name:\tzombie\n",
		"proc/44/stat": "44 (short) S 1\n", "proc/44/status": processStatusText,
	})
	got, err := host.Process(42)
	if err != nil {
		t.Fatal(err)
	}
	if n := *got.CPU.UsageCoreNanoSeconds; n != 3e9 {
		t.Errorf("300 ticks are %d ns, want 3 s", n)
	}
	if at := got.StartTime.Unix(); at != 1_700_000_005 {
		t.Errorf("started at %d, want 500 ticks after boot", at)
	}
	m := got.Memory
	want := map[string]uint64{"usage": 2 << 20, "working set": 2 << 20, "RSS": 1 << 20, "faults": 1500, "major faults": 3, "swap": 4096}
	memory := map[string]uint64{
		"usage": *m.UsageBytes, "working set": *m.WorkingSetBytes, "RSS": *m.RSSBytes,
		"faults": *m.PageFaults, "major faults": *m.MajorPageFaults, "swap": *got.Swap.SwapUsageBytes,
	}
	if diff := cmp.Diff(want, memory); diff != "" {
		t.Errorf("memory (-want +got):\n%s", diff)
	}
	for process, want := range map[int]string{43: "has exited", 44: "read /proc/44/stat", 45: "no such file"} {
		if _, err := host.Process(process); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("process %d: %v, want %q", process, err, want)
		}
	}
}

func TestOwnProcess(t *testing.T) {
	got, err := New("/").Process(0)
	if err != nil {
		t.Fatal(err)
	}
	if *got.Memory.RSSBytes < 1<<20 {
		t.Errorf("got an RSS of %d bytes, want at least 1 MiB", *got.Memory.RSSBytes)
	}
	if *got.Memory.WorkingSetBytes < *got.Memory.RSSBytes {
		t.Errorf("the working set of %d bytes is less than the RSS of %d", *got.Memory.WorkingSetBytes, *got.Memory.RSSBytes)
	}
	if got.StartTime.After(time.Now()) {
		t.Errorf("the start time %v is in the future", got.StartTime)
	}
	if *got.Memory.PageFaults == 0 {
		t.Error("the process has had no page fault")
	}
}

func TestFiles(t *testing.T) {
	host := fakeHost(t, map[string]string{
		"proc/42/fd/.keep": "", "proc/42/limits": "Limit   Soft Limit  Hard Limit  Units\nMax cpu time  unlimited  unlimited  seconds\nMax open files  1024  4096  files\n",
		"proc/43/fd/0": "", "proc/43/limits": "Max open files  unlimited  unlimited  files\n",
	})
	dir := filepath.Join(host.root, "proc/42/fd")
	for name, to := range map[string]string{"0": "/dev/null", "1": "socket:[123]", "2": "socket:[124]"} {
		if err := os.Symlink(to, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Remove(filepath.Join(dir, ".keep")); err != nil {
		t.Fatal(err)
	}
	for process, want := range map[int]cadvisormetrics.Files{42: {Open: 3, Sockets: 2, Limit: new(uint64(1024))}, 43: {Open: 1}} {
		got, err := host.Files(process)
		if diff := cmp.Diff(got, want); err != nil || diff != "" {
			t.Errorf("process %d: %v (-got +want):\n%s", process, err, diff)
		}
	}
	if _, err := host.Files(44); err == nil {
		t.Error("a process that is gone has files")
	}
	switch got, err := New("/").Files(os.Getpid()); {
	case err != nil:
		t.Errorf("the current process: %v", err)
	case got.Open == 0:
		t.Error("the current process: no file is open")
	case got.Limit == nil:
		t.Error("the current process: the limit is unknown")
	}
}

func TestListener(t *testing.T) {
	path := filepath.Join(t.TempDir(), "socket")
	host := New("/")
	if _, err := host.Listener(t.Context(), path); err == nil {
		t.Error("found a listener on an unused socket")
	}
	listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	if got, err := host.Listener(t.Context(), path); err != nil || got != os.Getpid() {
		t.Errorf("got %d, %v, want the current PID %d", got, err, os.Getpid())
	}
}
