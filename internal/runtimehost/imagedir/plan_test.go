package imagedir

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

func TestPlan(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	at := func(size int64, mod time.Time) stamp { return stamp{size, mod} }
	old := at(5, ago(time.Hour))
	for name, test := range map[string]struct {
		files   map[string]fileState
		records map[string]record
		checked time.Time
		want    []step
		next    time.Time
	}{
		"nothing": {},
		"moved here: at once": {
			files: map[string]fileState{"a": {stamp: old, since: now}},
			want:  []step{{"a", load}},
		},
		"being written": {
			files: map[string]fileState{"a": {stamp: at(5, ago(time.Second)), since: now}},
			next:  now.Add(settleTime - time.Second),
		},
		"written by a clock ahead": {
			files: map[string]fileState{"a": {stamp: at(5, now.Add(time.Hour)), since: ago(settleTime)}, "b": {stamp: at(5, now.Add(time.Hour)), since: now}},
			want:  []step{{"a", load}},
			next:  now.Add(settleTime),
		},
		"imported": {
			files:   map[string]fileState{"a": {stamp: old}},
			records: map[string]record{"a": {stamp: old}},
			checked: ago(time.Second),
			next:    now.Add(checkPeriod - time.Second),
		},
		"imported in an earlier run": {
			files:   map[string]fileState{"a": {stamp: old}},
			records: map[string]record{"a": {stamp: old}},
			want:    []step{{"a", check}},
		},
		"changed since": {
			files:   map[string]fileState{"a": {stamp: at(6, ago(time.Minute)), since: now}},
			records: map[string]record{"a": {stamp: old}},
			want:    []step{{"a", load}},
		},
		"failed: not before it changes": {
			files: map[string]fileState{"a": {stamp: old, failures: 2}},
		},
		"failed: at its time": {
			files: map[string]fileState{"a": {stamp: old, failures: 1, retryAt: now}, "b": {stamp: old, failures: 1, retryAt: now.Add(time.Second)}},
			want:  []step{{"a", load}},
			next:  now.Add(time.Second),
		},
		"never": {
			files: map[string]fileState{"a": {stamp: old, unusable: true}},
		},
		"gone for long, and just now": {
			files:   map[string]fileState{"a": {stamp: old}},
			records: map[string]record{"z": {stamp: old, missingSince: ago(settleTime)}, "y": {stamp: old, missingSince: ago(time.Second)}},
			want:    []step{{"z", forget}, {"a", load}},
			next:    now.Add(settleTime - time.Second),
		},
	} {
		t.Run(name, func(t *testing.T) {
			got, next := plan(now, test.files, test.records, test.checked)
			if diff := cmp.Diff(got, test.want, cmp.AllowUnexported(step{})); diff != "" || !next.Equal(test.next) {
				t.Errorf("next %v, want %v; got -, want +:\n%s", next, test.next, diff)
			}
		})
	}
}

func TestOwner(t *testing.T) {
	records := map[string]record{
		"a.tar":    {Images: []image{{"reg/x:1", "1"}, {"reg/y:1", "1"}}},
		"gone.tar": {Images: []image{{"reg/z:1", "1"}}, missingSince: time.Unix(1, 0)},
	}
	for name, test := range map[string]struct {
		file, ref, id string
		want          string
	}{
		"another image":       {"b.tar", "reg/y:1", "2", "a.tar"},
		"the same image":      {"b.tar", "reg/y:1", "1", ""},
		"its own new image":   {"a.tar", "reg/y:1", "2", ""},
		"unclaimed":           {"b.tar", "reg/w:1", "2", ""},
		"of a file that left": {"b.tar", "reg/z:1", "2", ""},
	} {
		t.Run(name, func(t *testing.T) {
			got, _ := findConflict(records, test.file, []ociimage.Named{{Ref: test.ref, IDs: []string{test.id}}})
			if got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
