package rules

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestOOMKillByHostOrLimit(t *testing.T) {
	const (
		byHost  = "container c was killed because the host ran out of memory"
		byLimit = "container c ran out of memory"
	)
	for name, tc := range map[string]struct {
		limited       bool
		hostKillAge   time.Duration // 0 without a report; the container was killed a minute ago
		message, hint string
	}{
		"at its limit":                 {true, 0, byLimit, moreMemory},
		"without a limit":              {false, 0, byHost, "find what uses"},
		"with the node's report":       {false, time.Minute, byHost, "limit the leak"},
		"below its limit":              {true, time.Minute, byHost, "limit the leak"},
		"after an unrelated host kill": {true, 5 * time.Minute, byLimit, moreMemory},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(t, pod("p", "", container("state: {terminated: {reason: OOMKilled, exitCode: 137, finishedAt: "+at("11:59")+"}}")))
			in.Pods[0].Spec.NodeName = "n"
			if !tc.limited {
				in.Pods[0].Spec.Containers[0].Resources.Limits = nil
			}
			if tc.hostKillAge > 0 {
				in.Reported = []health.Problem{{Code: health.OutOfMemory, Object: health.Node("n"), Hint: "limit the leak", Since: now.Add(-tc.hostKillAge)}}
			}
			problems := Evaluate(in)
			if !slices.ContainsFunc(problems, func(p health.Problem) bool {
				return p.Message == tc.message && strings.HasPrefix(string(p.Hint), tc.hint)
			}) {
				t.Errorf("got %v, want %q with the remedy %q", problems, tc.message, tc.hint)
			}
		})
	}
}

func TestJournalOverridesTheRuntimesReason(t *testing.T) {
	for endedBy, want := range map[journal.Ender]bool{journal.Kernel: true, journal.Itself: false} {
		in := input(t, pod("p", "", container("state: {terminated: {containerID: 'c://1', reason: OOMKilled, exitCode: 1, finishedAt: "+at("11:59")+"}}")))
		in.Exits = []journal.Exit{{ContainerID: "1", EndedBy: endedBy}}
		problems := Evaluate(in)
		if got := slices.ContainsFunc(problems, func(p health.Problem) bool { return strings.Contains(p.Message, "out of memory") }); got != want {
			t.Errorf("ended by %s: got %v", endedBy, problems)
		}
	}
}
