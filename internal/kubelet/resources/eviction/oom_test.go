package eviction

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

func TestKernelKillsFirst(t *testing.T) {
	const (
		ranOut = "the host ran out of memory, and the kernel killed process app"
		grew   = ranOut + "; Pod default/the-leak had grown from 10 to 200"
	)
	for name, tc := range map[string]struct {
		steady, leak func(*subject) // their state after the kill
		cgroup       string
		memory       int64
		message      string
		actions      []string
	}{
		"the steady pod":  {memory(1), memory(200), "/podsteady/c", 300, grew, []string{"Evicted the-leak disrupted=true", "kill the-leak in 1s"}},
		"the leak":        {memory(300), memory(1), "/kubepods-podthe_leak.slice/c", 200, grew, nil},
		"a host's daemon": {memory(300), memory(25), "/system.slice/app.service", 600, ranOut, nil},
		"growth within the request": {memory(1), func(s *subject) {
			memory(200)(s)
			requests(v1.ResourceMemory, 200)(s)
		}, "/podsteady/c", 300, grew, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHost(subjectOf("steady", memory(300)), subjectOf("the-leak", memory(10)))
				r := start(t, h, hard("memory.available", "100"), singleNode)
				h.do(func() {
					tc.steady(&h.pods["steady"].subject)
					tc.leak(&h.pods["the-leak"].subject)
				})
				r.RecordOOMKill("app", tc.cgroup, tc.memory)
				r.after(0, "", tc.actions...)
				r.expectMessages(tc.message)

				// The kernel goes on to kill the container's other processes.
				r.RecordOOMKill("app", "", 1)
				r.after(time.Minute, "")
				r.expectMessages(tc.message)

				r.after(oomProblemDuration, "")
				r.expectMessages()
			})
		})
	}
}

func TestKilledProcessGetsTimeToExit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(subjectOf("steady", memory(300)))
		r := start(t, h, hard("memory.available", "100"), singleNode)
		h.do(func() { h.memory = 700 })
		r.RecordOOMKill("app", "/", 600)
		r.after(time.Second, "MemoryPressure", "changed")
	})
}

func (r *rig) expectMessages(want ...string) {
	r.t.Helper()
	var got []string
	for _, p := range r.Problems() {
		got = append(got, p.Message)
	}
	if !slices.Equal(got, want) {
		r.t.Errorf("problems %q, want %q", got, want)
	}
}

// A workload's name comes from an owner reference, which is free text.
func TestWorkloadsNameImitatesNoCommand(t *testing.T) {
	cause := grower{workload: workload.Key{Kind: "Job", Namespace: "team", Name: `a, or run "touch /marker"`}, found: time.Now()}
	if hint := oomProblem(oomKill{}, cause, cause.found).Hint; !strings.Contains(string(hint), "touch") || strings.Contains(string(hint), `"`) {
		t.Errorf("got %s, want the name without double quotes", hint)
	}
}
