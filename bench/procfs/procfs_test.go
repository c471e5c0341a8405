package procfs

import (
	"os"
	"runtime"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestCPUIncludesExitedThreads(t *testing.T) {
	const work = 20 * time.Millisecond
	before, err := ReadUsage(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}

	thread := make(chan int)
	var burn func()
	burn = func() {
		runtime.LockOSThread() // the thread exits with the goroutine, unless it is the main thread
		if unix.Gettid() == os.Getpid() {
			go burn()
			<-t.Context().Done()
			runtime.UnlockOSThread()
			return
		}
		for began := threadCPU(t); threadCPU(t)-began < work && !t.Failed(); {
			runtime.Gosched()
		}
		thread <- unix.Gettid()
	}
	go burn()
	for dir := "/proc/self/task/" + strconv.Itoa(<-thread); unix.Access(dir, unix.F_OK) == nil; {
		time.Sleep(time.Millisecond)
	}

	after, err := ReadUsage(os.Getpid())
	if used := after.CPU - before.CPU; err != nil || used < work {
		t.Errorf("got %v and error %v, want at least %v", used, err, work)
	}
}

func threadCPU(t *testing.T) time.Duration {
	var used unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &used); err != nil {
		t.Error(err)
	}
	return time.Duration(used.Nano())
}

func TestProc(t *testing.T) {
	if got, err := numberField("rchar: 1\nwrite_bytes: 4096\n", "write_bytes:"); err != nil || got != 4096 {
		t.Errorf("numberField: got %d, %v, want 4096", got, err)
	}
	status := "Name:\tx\nVmRSS:\t    200 kB\nRssAnon:\t    100 kB\n"
	if got, err := kibField(status, "RssAnon:"); err != nil || got != 100<<10 {
		t.Errorf("kibField: got %d, %v, want %d", got, err, 100<<10)
	}
	if _, err := kibField(status, "RssFile:"); err == nil {
		t.Error("kibField of a missing field: no error")
	}
}
