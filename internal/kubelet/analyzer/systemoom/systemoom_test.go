package systemoom

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"
)

// records returns one record per read, as /dev/kmsg does. An empty one stands for an overrun.
type records []string

func (r *records) Read(buffer []byte) (int, error) {
	if len(*r) == 0 {
		return 0, io.EOF
	}
	next := (*r)[0]
	if *r = (*r)[1:]; next == "" {
		return 0, &os.PathError{Op: "read", Path: "/dev/kmsg", Err: syscall.EPIPE}
	}
	return copy(buffer, next), nil
}

func TestReport(t *testing.T) {
	const usage = " total-vm:1052432kB, anon-rss:901120kB, file-rss:4kB, shmem-rss:0kB, UID:0 pgtables:1820kB oom_score_adj:1000\n"
	recorder := record.NewFakeRecorder(10)
	kills := 0
	w := Watcher{Recorder: recorder, Node: &v1.ObjectReference{Kind: "Node", Name: "n1"}, OnKill: func(string) { kills++ }}
	var victims []string
	w.OnHostKill = func(process, cgroup string, memory int64) {
		victims = append(victims, fmt.Sprintf("%s in %q with %d MiB", process, cgroup, memory>>20))
	}
	err := w.report(&records{
		"6,901,5000,-;oom-kill:constraint=CONSTRAINT_NONE,nodemask=(null),cpuset=/,mems_allowed=0,global_oom,task_memcg=/podu1/c,task=stress,pid=41,uid=0\n",
		"3,902,5001,-;Out of memory: Killed process 41 (stress)" + usage,
		"3,903,5002,-;Memory cgroup out of memory: Killed process 42 (limited)" + usage,
		"11,904,5003,-;Out of memory: Killed process 43 (from user space)" + usage,
		"",
		"3,990,5004,-,caller=T44;Out of memory (oom_kill_allocating_task): Killed process 44 ((sd-pam))" + usage,
	})
	if !errors.Is(err, io.EOF) {
		t.Errorf("got %v, want EOF", err)
	}
	if kills != 3 {
		t.Errorf("OnKill was called %d times, want it for the kill in a cgroup too", kills)
	}
	if diff := cmp.Diff([]string{`stress in "/podu1/c" with 880 MiB`, `(sd-pam) in "" with 880 MiB`}, victims); diff != "" {
		t.Error(diff)
	}
	close(recorder.Events)
	var got []string
	for event := range recorder.Events {
		got = append(got, event)
	}
	want := []string{
		"Warning SystemOOM System OOM encountered, victim process: stress, pid: 41",
		"Warning SystemOOM System OOM encountered, victim process: (sd-pam), pid: 44",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestLimitOfTheNodesContainer(t *testing.T) {
	const pod = "/node/holdfast-1/podu1"
	for name, tc := range map[string]struct {
		exhausted, cgroup string
		byHost            bool
	}{
		"the node's container": {"/node", pod, true},
		"the pod's own limit":  {pod, pod, false},
		"another container":    {"/other", "/other", false},
	} {
		var cgroup string
		var byHost bool
		w := Watcher{PodsCgroup: "/holdfast-1", OnKill: func(c string) { cgroup = c }, OnHostKill: func(string, string, int64) { byHost = true }}
		err := w.report(&records{
			"6,1,5,-;oom-kill:constraint=CONSTRAINT_MEMCG,nodemask=(null),cpuset=/,mems_allowed=0,oom_memcg=" + tc.exhausted +
				",task_memcg=" + tc.cgroup + ",task=redis,pid=41,uid=0\n",
			"3,2,5,-;Memory cgroup out of memory: Killed process 41 (redis) total-vm:9kB, anon-rss:8kB\n",
		})
		if !errors.Is(err, io.EOF) {
			t.Errorf("%s: got the error %v, want EOF", name, err)
		}
		if cgroup != tc.cgroup {
			t.Errorf("%s: cgroup: got %q, want %q", name, cgroup, tc.cgroup)
		}
		if byHost != tc.byHost {
			t.Errorf("%s: killed by the host: got %v, want %v", name, byHost, tc.byHost)
		}
	}
}

// TestFollow checks that cancellation interrupts a read of the host's kernel log, if there is one
// that may be read.
func TestFollow(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	w := Watcher{Recorder: &record.FakeRecorder{}, Node: &v1.ObjectReference{}, Log: slog.New(slog.DiscardHandler)}
	err := w.follow(ctx)
	t.Log(err)
	isInaccessible := errors.Is(err, os.ErrPermission) || errors.Is(err, os.ErrNotExist)
	if !errors.Is(err, os.ErrClosed) && !isInaccessible {
		t.Errorf("got %v, want an interrupted read or an inaccessible log", err)
	}
}

func TestVictims(t *testing.T) {
	var v Victims
	v.Add("")
	v.Add("/kubepods.slice/kubepods-pod1.slice/cri-containerd-first.scope")
	if !v.Has("first") || v.Has("other") {
		t.Errorf("got the victims %q, want only the container first", v.cgroups)
	}
	for i := range maxVictims {
		v.Add(fmt.Sprint("/kubepods/pod1/later", i))
	}
	if v.Has("first") || !v.Has("later0") {
		t.Errorf("got the victims %q, want the last %d", v.cgroups, maxVictims)
	}
}
