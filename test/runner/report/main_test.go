package main

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/runner/hostgaps"
)

func TestRun(t *testing.T) {
	const (
		pass = `{"Action":"pass","Package":"p","Test":"TestA"}` + "\n"
		skip = `{"Action":"output","Package":"p","Test":"TestB","Output":"x.go:1: needs root: user id is 7\n"}` + "\n" +
			`{"Action":"skip","Package":"p","Test":"TestB"}` + "\n"
		lazy = `{"Action":"output","Package":"p","Test":"TestC","Output":"x.go:1: not today\n"}` + "\n" +
			`{"Action":"skip","Package":"p","Test":"TestC"}` + "\n"
		fail  = `{"Action":"fail","Package":"p","Test":"TestD"}` + "\n"
		above = `{"Action":"fail","Package":"p","Test":"TestD/part"}` + "\n" + fail
		done  = `{"Action":"pass","Package":"p"}` + "\n"
		end   = `{"Action":"fail","Package":"p"}` + "\n"
		build = `{"Action":"build-output","ImportPath":"p [p.test]","Output":"x.go:1: no such thing\n"}` + "\n" +
			`{"Action":"build-fail","ImportPath":"p [p.test]"}` + "\n" + `{"Action":"fail","Package":"p","FailedBuild":"p [p.test]"}` + "\n"
		hangs = `{"Action":"run","Package":"p","Test":"TestE"}` + "\n" +
			`{"Action":"output","Package":"p","Test":"TestE","Output":"panic: test timed out after 1s\n"}` + "\n" + end
		exits = `{"Action":"output","Package":"p","Output":"goleak: found unexpected goroutines\n"}` + "\n" + end
		slow  = `{"Action":"pass","Package":"p","Test":"TestF","Elapsed":2.5}` + "\n" +
			`{"Action":"pass","Package":"p","Test":"TestF/part","Elapsed":2.4}` + "\n" +
			`{"Action":"pass","Package":"q","Test":"TestG","Elapsed":70.1}` + "\n"
	)
	skipped := func(capability string) string {
		return strings.ReplaceAll(skip, "needs root", "needs "+capability)
	}
	says := func(text string) string {
		return fmt.Sprintf(`{"Action":"output","Package":"p","Test":"TestD","Output":%q}`+"\n", text)
	}
	table := hostgaps.Table{{Host: "vm", Capability: "quota", Instead: "guest", Reason: "x"}, {Host: "vm", Capability: "nfs", Instead: "nowhere", Reason: "too far"}}
	for name, test := range map[string]struct {
		in        string
		host      string
		unit      bool
		allowGaps bool
		gaps      string
		failed    string // the expected contents of the failure list
		deferred  string
		want      string
	}{
		"passed": {in: pass, want: "1 passed, 0 failed, 0 skipped\n"},
		"failed": {in: pass + fail + end, failed: "p TestD\n", want: "1 passed, 1 failed, 0 skipped\n"},
		"failed, and says why": {
			in:     says("=== RUN   TestD\n") + says("    x_test.go:3: got 1\n") + says("        and more\n") + strings.Repeat(says("    x.go:9: log\n"), 9) + fail,
			failed: "p TestD\n    x_test.go:3: got 1\n" + strings.Repeat("    x.go:9: log\n", 4), want: "        and more\n",
		},
		"failed within":                     {in: above + end, failed: "p TestD/part\n", want: "0 passed, 2 failed"},
		"failed, of two packages":           {in: fail + strings.ReplaceAll(exits, `"p"`, `"p/q"`), failed: "p TestD\np/q: failed outside of its tests\n"},
		"does not build":                    {in: build, failed: "p [p.test]: does not build\n", want: "x.go:1: no such thing\n0 passed"},
		"does not end":                      {in: hangs, failed: "p TestE: did not end\n", want: "panic: test timed out after 1s\n"},
		"fails outside of tests":            {in: pass + exits, failed: "p: failed outside of its tests\n", want: "goleak: found unexpected goroutines\n"},
		"the slowest":                       {in: slow + pass, want: "  70.1 s  q TestG\n   2.5 s  p TestF\n4 passed"},
		"a package that ran":                {in: pass + done, want: "ok   p (0.0 s)\n1 passed"},
		"an unchanged package":              {in: pass + `{"Action":"output","Package":"p","Output":"ok  \tp\t(cached)\n"}` + "\n" + done, want: "reused: 1\n1 passed"},
		"progress":                          {in: slow + pass, want: "pass q TestG (70 s)\n  70.1 s"},
		"left to the guest":                 {in: skipped("quota"), gaps: "quota: user id is 7", want: "left to the guest, for want of quota: p TestB"},
		"not run anywhere":                  {in: skipped("nfs"), gaps: "nfs: user id is 7", want: "not run, for want of nfs: too far: p TestB"},
		"another kind of host":              {in: skipped("nfs"), host: "guest", failed: "p TestB: skipped\n", want: "SKIPPED"},
		"an unlisted skip":                  {in: skip, failed: "p TestB: skipped\n", want: "SKIPPED"},
		"an unlisted skip of a real part":   {in: strings.ReplaceAll(skip, "TestB", "TestB/part"), unit: true, deferred: "p TestB", want: "0 passed, 0 failed, 1 skipped"},
		"a gap that is allowed":             {in: skip, allowGaps: true, gaps: "root: user id is 7", want: "0 passed, 0 failed, 1 skipped"},
		"no gap, although gaps are allowed": {in: lazy, allowGaps: true, failed: "p TestC: skipped\n", want: "SKIPPED"},
		"another skip in the unit layer":    {in: lazy, unit: true, failed: "p TestC: skipped\n", want: "SKIPPED"},
		"a line that is not test2json's":    {in: "go: no such tool\n" + pass, want: "go: no such tool"},
	} {
		t.Run(name, func(t *testing.T) {
			var out strings.Builder
			rule := skipRule{table: table, host: "vm", unit: test.unit, allowGaps: test.allowGaps}
			if test.host != "" {
				rule.host = test.host
			}
			got, err := run(strings.NewReader(test.in), &out, io.Discard, rule)
			if err != nil {
				t.Fatal(err)
			}
			if failed := strings.Join(got.bad, "\n"); failed != strings.TrimSuffix(test.failed, "\n") {
				t.Errorf("failed: %q, want %q", failed, test.failed)
			}
			if deferred := strings.Join(got.deferred, "\n"); deferred != test.deferred {
				t.Errorf("left to the smoke layer: %q, want %q", deferred, test.deferred)
			}
			if gaps := strings.Join(got.gaps, "\n"); gaps != test.gaps {
				t.Errorf("gaps: %q, want %q", gaps, test.gaps)
			}
			if !strings.Contains(out.String(), test.want) {
				t.Errorf("got %q, want %q in it", out.String(), test.want)
			}
		})
	}
}

// A resumed run must repeat every test that did not pass completely.
func TestJournal(t *testing.T) {
	const events = `{"Action":"pass","Package":"p","Test":"TestPasses/part"}
{"Action":"pass","Package":"p","Test":"TestPasses"}
{"Action":"fail","Package":"p","Test":"TestFails"}
{"Action":"skip","Package":"p","Test":"TestSkips/part"}
{"Action":"pass","Package":"p","Test":"TestSkips"}
{"Action":"run","Package":"p","Test":"TestInterrupted"}
`
	var journal strings.Builder
	if _, err := run(strings.NewReader(events), io.Discard, &journal, skipRule{}); err != nil {
		t.Fatal(err)
	}
	if got, want := journal.String(), "p TestPasses\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
