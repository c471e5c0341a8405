package unschedulable

import (
	"slices"
	"strings"
	"testing"
)

func sameReasons(a, b Reasons) bool {
	return slices.EqualFunc(a, b, func(a, b Reason) bool { return a.Cause == b.Cause && a.Subject == b.Subject })
}

// The names are words of other reasons.
func TestEveryReasonIsReadBack(t *testing.T) {
	for _, cause := range slices.Concat(nodeCauses(), podCauses()) {
		for _, name := range []string{"unbound", "persistentvolumeclaim", "resourceclaim", "Insufficient", "example.com/not-found"} {
			want := Reasons{New(TooManyPods), New(cause, slices.Repeat([]any{name}, strings.Count(string(cause), "%"))...)}
			want = slices.Compact(want)
			if got := Parse(Message(want...)); !sameReasons(got, want) {
				t.Errorf("%s: got %#v", Message(want...), got)
			}
		}
	}
}

func TestMessage(t *testing.T) {
	got := Message(New(Insufficient, "cpu"), New(ClaimMissing, "data"), New(NoVolume), New(NoVolume))
	const want = `0/1 nodes are available: 1 Insufficient cpu, persistentvolumeclaim "data" not found, 1 node(s) didn't find available persistent volumes to bind.`
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestParseOfACluster(t *testing.T) {
	got := Parse("0/14 nodes are available: 1 node(s) had untolerated taint {node.kubernetes.io/disk-pressure: }, 12 Insufficient memory, " +
		"1 cannot allocate all claims. preemption: 0/14 nodes are available: 14 No preemption victims found for incoming pod.")
	want := Reasons{New(Taint, "node.kubernetes.io/disk-pressure", ""), New(Insufficient, "memory"), New(NoDevices, "")}
	if !sameReasons(got, want) {
		t.Errorf("got %#v", got)
	}
}
