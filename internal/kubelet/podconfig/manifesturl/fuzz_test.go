package manifesturl

import (
	"log/slog"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// FuzzBody feeds bodies to a URL with two active pods. The result must be consistent, and only a
// valid body may remove pods.
func FuzzBody(f *testing.F) {
	for _, seed := range []string{
		twoPods, emptyPods, pod("a", ""), podJSON("a", "2"), "# only comments\n", "<html>", "{", "---\n---\n", "kind: List\napiVersion: v1\n",
		`{"apiVersion":"v1","kind":"List","items":[` + podJSON("a", "1") + `,` + podJSON("a", "2") + `]}`, "\xff\xfe", "apiVersion: v1\nkind: Pod\nmetadata:\n  name: bb",
		`{"apiVersion":"v1","kind":"List","items":[{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"m"}}]}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		cfg := Config{Source: Source{URL: "http://localhost/x"}, Parser: parser, Log: slog.New(slog.DiscardHandler)}
		withChecks(&cfg)
		u, err := New(cfg)
		testkit.Must(t, err)
		first, err := u.parse(response{body: []byte(twoPods)})
		testkit.Must(t, err)
		before := fold(state{}, first, time.Unix(1, 0))
		a, err := u.parse(response{body: body})
		if err != nil {
			return // the body was rejected
		}
		after := fold(before, a, time.Unix(2, 0))
		named := map[manifest.Key]bool{}
		for _, d := range a.documents {
			named[d.Key] = true
			if d.Key.Kind != "Pod" || d.File != "http://localhost/x" {
				t.Errorf("took %s of %s", d.Key, d.File)
			}
		}
		for key := range before.active {
			e, there := after.active[key]
			lost := !there && a.partial
			misflagged := there && e.retained == named[key]
			if lost || misflagged {
				t.Errorf("%s: active %v, retained %v, named %v, partial %v", key, there, e.retained, named[key], a.partial)
			}
		}
		hasOnlyProblems := len(a.problems) != 0 && len(a.problems) == len(a.documents)
		if hasOnlyProblems && len(after.active) == 0 {
			t.Errorf("the problems %v alone removed every pod", a.problems)
		}
		for key := range named {
			if _, there := after.active[key]; !there {
				t.Errorf("%s was read and is not active", key)
			}
		}
		if !after.equalTo(after.unchanged(time.Unix(3, 0))) {
			t.Error("the same again is another set")
		}
	})
}

func (s state) equalTo(o state) bool { return s.set.equal(o.set) }
