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
	"strings"
	"syscall"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// maxRecord is the kernel's limit on a formatted record, in bytes. A shorter read fails.
const maxRecord = 8192

// killRecord matches the record of a kill, which unlike the OOM report is not rate limited. A
// priority below 8 is the kernel's own facility, which no process can write.
const killRecord = `^[0-7],[^;]*;(Memory cgroup out|Out) of memory[^:]*: Killed process (\d+) \((.*)\) total-vm:\d+kB, anon-rss:(\d{1,15})kB`

// victimRecord matches the line of an OOM report that names the exhausted cgroup, if any, and the victim's.
// It precedes the kill.
const victimRecord = `^[0-7],[^;]*;oom-kill:.*,(?:global_oom|oom_memcg=([^,]*)),task_memcg=([^,]*),task=.*,pid=(\d+),uid=`

// A victim is what an OOM report says about the process that will be killed.
type victim struct{ exhausted, cgroup, pid string }

// A Watcher reports OOM kills. Recorder, Node and Log are required.
type Watcher struct {
	Recorder record.EventRecorder
	Node     *v1.ObjectReference
	Log      *slog.Logger
	// PodsCgroup is the parent cgroup of all pods. A limit above it, such as that of the node's own container, counts
	// as the host's for OnHostKill.
	PodsCgroup string
	// OnFollow is called when the Watcher begins and ends to read the kernel's log. It must not block.
	OnFollow func(following bool)
	// OnKill is called after each OOM kill, also in a cgroup, with the victim's cgroup. That is empty if the kernel
	// has not logged it. OnKill must not block.
	OnKill func(cgroup string)
	// OnHostKill is called after a kill because the host is out of memory, with the victim's name, cgroup and bytes
	// of anonymous memory. It must not block.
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
	if w.OnFollow != nil {
		w.OnFollow(true)
		defer w.OnFollow(false)
	}
	return w.report(kmsg)
}

// report emits an event for each kill in log, which returns one record per read, until a read
// fails.
func (w *Watcher) report(log io.Reader) error {
	killPattern := regexp.MustCompile(killRecord)
	victimPattern := regexp.MustCompile(victimRecord)
	var last victim
	buffer := make([]byte, maxRecord)
	for {
		n, err := log.Read(buffer)
		if errors.Is(err, syscall.EPIPE) {
			continue // records were overwritten, and the next read returns the oldest one left
		}
		if err != nil {
			return err
		}
		if match := victimPattern.FindSubmatch(buffer[:n]); match != nil {
			last = victim{string(match[1]), string(match[2]), string(match[3])}
		}

		match := killPattern.FindSubmatch(buffer[:n])
		if match == nil {
			continue
		}
		global, pid, process := string(match[1]) == "Out", string(match[2]), string(match[3])
		if last.pid != pid {
			last = victim{}
		}
		if w.OnKill != nil {
			w.OnKill(last.cgroup)
		}
		if global {
			w.Recorder.Eventf(w.Node, v1.EventTypeWarning, reason.SystemOOM, "System OOM encountered, victim process: %s, pid: %s", process, pid)
		}

		aboveAllPods := strings.Contains(last.cgroup, w.PodsCgroup) && !strings.Contains(last.exhausted, w.PodsCgroup)
		if w.OnHostKill != nil && (global || aboveAllPods) {
			kib, _ := strconv.ParseInt(string(match[4]), 10, 64) // The pattern admits only numbers in range.
			w.OnHostKill(process, last.cgroup, kib<<10)
		}
	}
}
