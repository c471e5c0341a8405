package imagedir

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestParseList(t *testing.T) {
	for text, want := range map[string]string{
		"nginx\n\n  registry.example/a:1  # ours\n": "docker.io/library/nginx:latest registry.example/a:1",
		"\uFEFF# images\r\na:1\r\nb:2":              "docker.io/library/a:1 docker.io/library/b:2",
		"a:1\rb:2\r":                                "docker.io/library/a:1 docker.io/library/b:2",
		"":                                          "",
	} {
		entries, _, err := parseList([]byte(text))
		var got []string
		for _, entry := range entries {
			got = append(got, entry.ref)
		}
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
	if entries, line, err := parseList([]byte("notes\nThese archives are from May.\n")); entries != nil || line != 2 || err == nil {
		t.Errorf("prose: got %v, line %d, %v", entries, line, err)
	}
}

func TestLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		var problems []health.Problem
		offline := true
		pulls := 0
		start := func() (stop func()) {
			w.lists = NewLists(ListsConfig{
				StateFile: w.state + ".lists", Runtime: w.runtime, Log: slog.New(slog.DiscardHandler),
				Report: func(all []health.Problem) { w.runtime.do(func() { problems = all }) },
				Pull: func(_ context.Context, ref string) (err error) {
					w.runtime.do(func() {
						pulls++
						switch {
						case w.runtime.ids[ref] != "":
						case offline:
							err = errors.New("no route")
						default:
							w.runtime.ids[ref] = "pulled"
						}
					})
					return err
				},
			})
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error)
			go func() { ended <- w.lists.Run(ctx) }()
			w.run()
			return func() {
				w.stop()
				cancel()
				if err := <-ended; err != nil {
					t.Error(err)
				}
			}
		}
		expect := func(what, wantPinned, wantProblem string) {
			t.Helper()
			w.advance(2 * maxBackoff)
			w.runtime.do(func() {
				pinned := slices.DeleteFunc(slices.Sorted(maps.Keys(w.runtime.pinned)), func(ref string) bool { return !w.runtime.pinned[ref] })
				if got := strings.ReplaceAll(strings.Join(pinned, " "), "r.example/", ""); got != wantPinned {
					t.Errorf("%s: %q are pinned, want %q", what, got, wantPinned)
				}
				var got string
				for _, p := range problems {
					got += p.String()
				}
				if (got == "") != (wantProblem == "") || !strings.Contains(got, wantProblem) {
					t.Errorf("%s: got the problem %q, want %q", what, got, wantProblem)
				}
			})
		}
		load := func(ref string) {
			w.runtime.do(func() {
				w.runtime.ids[ref] = "loaded"
				w.runtime.pinned[ref] = true
			})
		}

		load("r.example/a:1")
		w.put("apps.txt", []byte("r.example/a:1\nr.example/b:1\nr.example/c:1\n"))
		stop := start()
		expect("offline", "a:1", "cannot pull r.example/b:1: no route (also r.example/c:1)")
		w.runtime.do(func() { offline = false })
		expect("online", "a:1 b:1 c:1", "")

		w.runtime.do(func() { pulls = 0 })
		expect("idle", "a:1 b:1 c:1", "")
		w.runtime.do(func() {
			if pulls > 0 {
				t.Errorf("%d pulls while idle", pulls)
			}
		})
		w.put("apps.txt", []byte("not an image\n"))
		expect("a bad edit", "a:1 b:1 c:1", "images/apps.txt:1")

		stop()
		problems = nil
		load("r.example/c:1")
		w.remove("apps.txt")
		defer start()()
		w.advance(time.Second)
		expect("removed while stopped", "a:1 c:1", "")
	})
}

func TestListAsSaved(t *testing.T) {
	for form, text := range testkit.Pasted("a.test/a:1 # note\na.test/b:2\n") {
		got, _, err := parseList([]byte(text))
		if err != nil || len(got) != 2 || got[0].ref != "a.test/a:1" || got[1].ref != "a.test/b:2" {
			t.Errorf("%s: got %v, %v", form, got, err)
		}
	}
}
