package manifestdir

import (
	"context"
	"log/slog"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestBurst(t *testing.T) {
	type m = map[string]string
	var (
		s state
		b burst
	)
	now := time.Unix(1000, 0)
	for _, step := range []struct {
		name  string
		after int // milliseconds
		files m
		git   string
		want  string
	}{
		{"a copy begins", 0, m{"a": "x=1"}, "", "a"},
		{"it continues", 200, m{"a": "x=1", "b": "z=1"}, "", "a b"},
		{"it may continue", 200, m{"a": "x=1", "b": "z=1"}, "", "a b"},
		{"it has ended", 50, m{"a": "x=1", "b": "z=1"}, "", ""},
		{"a rename across files", 1, m{"a": "x=1", "c": "w=1"}, "", "b c"},
		{"the old name may return", 1999, m{"a": "x=1", "c": "w=1"}, "", "b c"},
		{"the old name is removed", 1, m{"a": "x=1", "c": "w=1"}, "", ""},
		{"a commit", 1, m{"a": "x=1", "c": "w=1", "git:a": "g=1"}, "", ""},
		{"a rename in a commit", 1, m{"a": "x=1", "c": "w=1", "git:a": "h=1"}, "", ""},
		{"a rebase", 1, m{"a": "x=2"}, "rebase", "a c"},
		{"it is slow", 9000, m{"a": "x=2"}, "rebase", "a c"},
		{"it is stuck", 1000, m{"a": "x=2"}, "rebase", ""},
		{"it ends", 9000, m{"a": "x=3"}, "", "a c"},
		{"its removals are done", 2000, m{"a": "x=3"}, "", ""},
	} {
		now = now.Add(time.Duration(step.after) * time.Millisecond)
		r := read(t, step.files)
		r.git.Name = step.git
		next, _ := fold(s, r, now, 2*time.Second)
		settling, wait := b.observe(s, next, r, now, DefaultQuiet)
		switch got := strings.Join(settling, " "); {
		case got != step.want:
			t.Errorf("%s: settling: got %q, want %q", step.name, got, step.want)
		case got != "" && wait == 0:
			t.Errorf("%s: %q is settling, but no scan is scheduled", step.name, got)
		}
		s = next
	}
}

func TestRescan(t *testing.T) {
	dir := t.TempDir()
	var published atomic.Pointer[Set]
	d := New(Config{
		Dir: dir, Period: time.Hour, Quiet: time.Millisecond, Parser: parser, Log: slog.New(slog.DiscardHandler),
		Publish: func(_ context.Context, s Set) { published.Store(&s) },
	})
	testkit.Run(t, d.Run)
	for i := range 20 {
		value := strconv.Itoa(i / 2)
		testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("x", value))
		testkit.Must(t, d.Rescan(t.Context()))
		if got, want := show(state{set: *published.Load()}), "x="+value+"@a.yaml"; got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}

	testkit.WriteFile(t, filepath.Join(dir, "b.yaml"), "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: last-line")
	testkit.Must(t, d.Rescan(t.Context()))
	if got := show(state{set: *published.Load()}); !strings.Contains(got, "@b.yaml") {
		t.Errorf("got %s, want the file without a final newline too", got)
	}
	testkit.Until(t, "nothing is settling", func() bool { return len(published.Load().Settling) == 0 })
}
