package stats

import (
	"fmt"
	"slices"
	"testing"

	apiruntime "k8s.io/apimachinery/pkg/runtime"
)

type eventLog []string

func (l *eventLog) Eventf(_ apiruntime.Object, _, reason, format string, args ...any) {
	*l = append(*l, reason+": "+fmt.Sprintf(format, args...))
}

func TestOOMKillOfAChild(t *testing.T) {
	w, events := newWorld(), new(eventLog)
	cfg := w.config()
	cfg.Events = events
	c := New(cfg)

	w.pageFaults, w.oomKills = 1, 2 // before this kubelet started
	c.collect(t.Context())
	c.collect(t.Context())
	if len(*events) != 0 || w.oomReads != 1 {
		t.Errorf("an idle container: events %q after %d reads of its counter, want none after one", *events, w.oomReads)
	}

	w.pageFaults, w.oomKills = 2, 3
	c.collect(t.Context())
	w.pageFaults = 3
	c.collect(t.Context())
	if want := []string{"OOMKilling: container app ran out of memory, and one of its processes was killed"}; !slices.Equal(*events, want) {
		t.Errorf("got %q, want %q", *events, want)
	}
}
