// Package systemoom emits the Node's SystemOOM event when the kernel kills a process because the
// host, rather than a cgroup, is out of memory.
//
// It follows the kernel's log, and so uses no CPU while the kernel is silent. Kills from before Run
// are not reported.
//
// Goroutines: Run reads the log, and starts none that outlives it.
package systemoom

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"regexp"
	"strconv"
	"syscall"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// maxRecord is the kernel's limit on a formatted record, in bytes. A shorter read fails.
const maxRecord = 8192

// killRecord matches the record of a kill, which unlike the OOM report is not rate limited. A
// priority below 8 is the kernel's own facility, which no process can write. For a cgroup the text
// begins with "Memory cgroup out of memory".
const killRecord = `^[0-7],[^;]*;Out of memory[^:]*: Killed process (\d+) \((.*)\) total-vm:\d+kB, anon-rss:(\d{1,15})kB`

// victimRecord matches the line of an OOM report that names the victim's cgroup. It precedes the kill.
const victimRecord = `^[0-7],[^;]*;oom-kill:.*,task_memcg=([^,]*),task=.*,pid=(\d+),uid=`

// anyKillRecord also matches the kills in a cgroup.
const anyKillRecord = `^[0-7],[^;]*;[^:]*ut of memory[^:]*: Killed process `

// A Watcher reports OOM kills. All fields but the callbacks are required.
type Watcher struct {
	Recorder record.EventRecorder
	Node     *v1.ObjectReference
	Log      *slog.Logger
	// OnKill is called after each OOM kill, also in a cgroup. It must not block.
	OnKill func()
	// OnHostKill is called after a kill because the host is out of memory, with the victim's name, cgroup and bytes
	// of anonymous memory. The cgroup is empty if the kernel has not logged it. OnHostKill must not block.
	OnHostKill func(process, cgroup string, memory int64)
}

// Run reports kills until ctx is done. An unreadable kernel log, as in a container, is only logged.
func (w *Watcher) Run(ctx context.Context) error {
	if err := w.follow(ctx); ctx.Err() == nil {
		w.Log.Info("cannot read the kernel log; SystemOOM events are disabled", "err", err)
	}
	<-ctx.Done()
	return nil
}

// follow reads the new records of the kernel log until that fails or ctx is done.
func (w *Watcher) follow(ctx context.Context) error {
	kmsg, err := os.Open("/dev/kmsg")
	if err != nil {
		return err
	}
	defer kmsg.Close()
	if _, err := kmsg.Seek(0, io.SeekEnd); err != nil {
		return err
	}

	stop := context.AfterFunc(ctx, func() { kmsg.Close() })
	defer stop()
	return w.report(kmsg)
}

// report emits an event for each kill in log, which returns one record per read, until a read
// fails.
func (w *Watcher) report(log io.Reader) error {
	kill := regexp.MustCompile(killRecord)
	anyKill := regexp.MustCompile(anyKillRecord)
	victim := regexp.MustCompile(victimRecord)
	var cgroups map[string]string // of the last report's victim, by PID
	buffer := make([]byte, maxRecord)
	for {
		n, err := log.Read(buffer)
		if errors.Is(err, syscall.EPIPE) {
			continue // records were overwritten, and the next read returns the oldest one left
		}
		if err != nil {
			return err
		}
		if w.OnKill != nil && anyKill.Match(buffer[:n]) {
			w.OnKill()
		}
		if match := victim.FindSubmatch(buffer[:n]); match != nil {
			cgroups = map[string]string{string(match[2]): string(match[1])}
		}

		match := kill.FindSubmatch(buffer[:n])
		if match == nil {
			continue
		}
		pid, process := string(match[1]), string(match[2])
		w.Recorder.Eventf(w.Node, v1.EventTypeWarning, reason.SystemOOM, "System OOM encountered, victim process: %s, pid: %s", process, pid)
		if w.OnHostKill != nil {
			kib, _ := strconv.ParseInt(string(match[3]), 10, 64) // The pattern admits only numbers in range.
			w.OnHostKill(process, cgroups[pid], kib<<10)
		}
	}
}
