package health

import (
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestJoin(t *testing.T) {
	pod, node := Pod("a", "b"), Node("n")
	got := Join(
		[]Problem{{Object: pod, Message: "no space"}, {Object: pod, Message: "x", Code: "First"}},
		nil,
		[]Problem{{Object: pod, Message: "mount volumes: no space"}, {Object: node, Message: "no space"}, {Object: pod, Message: "x"}},
	)
	want := []Problem{{Object: node, Message: "no space"}, {Object: pod, Message: "mount volumes: no space"}, {Object: pod, Message: "x", Code: "First"}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestSortAndSplit(t *testing.T) {
	all := []Problem{{Object: Node("n"), Severity: Warning}, {Object: Pod("a", "b"), Severity: Error}, {Object: Node("n")}}
	want := []Problem{all[2], all[1], all[0]}
	Sort(all)
	if diff := cmp.Diff(want, all); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if errors, warnings := Split(all); len(errors) != 2 || len(warnings) != 1 {
		t.Errorf("got %v and %v, want two errors and a warning", errors, warnings)
	}
}

// Scripts written for 0.1.0 read these keys.
func TestReleasedJSON(t *testing.T) {
	const released = `{"file":"web.yaml","line":7,"reason":"UnknownField","object":"Pod default/web","field":"spec.imag",` +
		`"message":"unknown field","hint":"remove it","since":"2026-01-01T00:00:00Z"}`
	var p Problem
	if err := json.Unmarshal([]byte(released), &p); err != nil {
		t.Fatal(err)
	}
	if got, err := json.Marshal(p); err != nil || string(got) != released {
		t.Errorf("got %s, %v, want %s", got, err, released)
	}
	if got, want := p.Summary(), "web.yaml:7: Pod default/web: spec.imag: unknown field"; got != want || p.Object != Pod("default", "web") {
		t.Errorf("got %q of %#v, want %q", got, p.Object, want)
	}
}
