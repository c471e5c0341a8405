package health

import (
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestMerge(t *testing.T) {
	web, db := Pod("a", "web"), Pod("a", "db")
	mount := Problem{Code: MountFailed, Object: web, Message: "no space"}
	webSync := Problem{Code: PodSyncFailed, Object: web, Message: "mount volumes: no space"}
	dbSync := Problem{Code: PodSyncFailed, Object: db, Message: "no space"}
	notReady := Problem{Code: NodeNotReady, Object: Node("n"), Message: "no runtime"}
	down := Problem{Code: RuntimeDown, Object: Node("n"), Message: "containerd has exited"}
	longer := Problem{Code: MountFailed, Object: web, Message: "no space for another volume"}

	for name, tc := range map[string]struct{ first, second, want []Problem }{
		"a repetition":                  {[]Problem{mount}, []Problem{mount}, []Problem{mount}},
		"a message that contains other": {[]Problem{longer}, []Problem{mount}, []Problem{mount, longer}},
		"a cause of one pod":            {[]Problem{webSync, dbSync}, []Problem{mount}, []Problem{dbSync, mount}},
		"a cause of the node":           {[]Problem{webSync, dbSync, notReady}, []Problem{down}, []Problem{down}},
		"no cause":                      {[]Problem{webSync}, []Problem{notReady}, []Problem{notReady, webSync}},
	} {
		if diff := cmp.Diff(tc.want, Merge(tc.first, tc.second)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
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
