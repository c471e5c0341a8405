package procfs

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestChildCPU(t *testing.T) {
	const stat = "7 (a) b (c) S 1 7 7 0 -1 4194560 90 80 0 0 11 12 3 4 20 0 1 0 100\n"
	if got, err := childCPU(stat); err != nil || got != 70*time.Millisecond {
		t.Errorf("got %v, %v, want 70ms", got, err)
	}
	if _, err := childCPU("7 (a) S 1"); err == nil {
		t.Error("truncated text: no error")
	}
}

func TestBusyTime(t *testing.T) {
	const stat = "cpu  1 2 4 1000 1000 8 16 1000 0 0\ncpu0 1 2 4 1000 1000 8 16 1000 0 0\n"
	if got, err := busyTime(stat); err != nil || got != 310*time.Millisecond {
		t.Errorf("got %v, %v, want 310ms", got, err)
	}
}

func TestReadProcess(t *testing.T) {
	dir, err := filepath.EvalSymlinks("/proc/self")
	if err != nil {
		t.Fatal(err)
	}
	p, err := readProcess(dir)
	if err != nil {
		t.Fatal(err)
	}
	if p.PID != os.Getpid() || p.Name == "" || p.Anon <= 0 || p.PageTables <= 0 {
		t.Errorf("got %+v for process %d", p, os.Getpid())
	}
}

func FuzzStat(f *testing.F) {
	f.Add("7 (a) S 1 7 7 0 -1 4194560 90 80 0 0 11 12 3 4")
	f.Add("cpu  1 2 4 1000 1000 8 16\n")
	f.Fuzz(func(t *testing.T, text string) {
		for _, parse := range []func(string) (time.Duration, error){childCPU, busyTime} {
			if got, err := parse(text); err != nil && got != 0 {
				t.Errorf("got %v with the error %v", got, err)
			}
		}
	})
}
