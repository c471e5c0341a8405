package shellword

import (
	"errors"
	"testing"
	"time"
)

func TestRemedyf(t *testing.T) {
	const text = `run "touch /marker"`
	start := Command("holdfast start", "a b")
	for _, c := range []struct{ got, want Remedy }{
		{Remedyf("run %q, or %s", start, Remedy(`see "holdfast status"`)), `run "holdfast start 'a b'", or see "holdfast status"`},
		{Remedyf("%s; %v; %v", text, errors.New(text), []string{text}), `run 'touch /marker'; run 'touch /marker'; [run 'touch /marker']`},
		{Remedyf("write %q or %q", "ports[].name", "apiVersion: v1"), `write "ports[].name" or "apiVersion: v1"`},
		{Remedyf("remove %q", "touch /marker"), `remove 'touch /marker'`},
		{Remedyf("remove %q", Remedyf("%s", "touch /marker")), `remove 'touch /marker'`},
		{Remedyf("%.1f%% in %v, %03o %[2]s", 1.25, time.Minute, 8), `1.2% in 1m0s, 010 1m0s`},
		{Remedyf(`set "replicas: %d", or run "sleep %d"`, 1, 2), `set "replicas: 1", or run "sleep 2"`},
		{Remedyf(`set "class: %s"`, `a" "touch /marker`), `set "class: a' 'touch /marker"`},
		{Remedyf(`remove "%s", and run "holdfast up"`, "touch /marker"), `remove 'touch /marker', and run "holdfast up"`},
		{Remedyf(`set "%s: true"`, "touch /marker"), `set 'touch /marker: true'`},
		{Remedyf(`run "touch %s`, "/marker"), `run 'touch /marker`},
		{JoinRemedies([]Remedy{"a", `"b c"`}, ", "), `a, "b c"`},
	} {
		if c.got != c.want {
			t.Errorf("got %s, want %s", c.got, c.want)
		}
	}
}
