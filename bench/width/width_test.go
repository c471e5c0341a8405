package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestCasesNeedEarlierCases(t *testing.T) {
	seen := map[string]bool{"": true}
	for _, c := range allCases() {
		if seen[c.name] || !seen[c.needs] {
			t.Errorf("%q is a duplicate, or does not follow %q", c.name, c.needs)
		}
		seen[c.name] = true
	}
}

func TestSelectCases(t *testing.T) {
	var got []string
	for _, c := range selectCases(allCases(), regexp.MustCompile("unchanged")) {
		got = append(got, c.name)
	}
	if want := []string{add, up, firstBackup, "backup --now, unchanged"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFormatKeepsTheHighestRatios(t *testing.T) {
	usual := cost{Name: "square", Agent: time.Second, AgentMemory: 1 << 20, Requests: 5, Written: 1 << 20}
	linear := []cost{{Name: "linear", Command: time.Second}, {Name: "linear", Command: 10 * time.Second, Requests: 2, Written: 1 << 20}}
	for want, large := range map[string]cost{
		"1.000 → 100.000 s | 100.0 | 5 → 5 | 1.0 | 1.0 → 1.0 MiB | 1.0": {Command: time.Second, Agent: 99 * time.Second, Requests: 5, Written: 1 << 20},
		"1.000 → 1.000 s | 1.0 | 5 → 500 | 100.0 | 1.0 → 1.0 MiB | 1.0": {Agent: time.Second, Requests: 500, Written: 1 << 20},
		"1.000 → 1.000 s | 1.0 | 5 → 5 | 1.0 | 1.0 → 100.0 MiB | 100.0": {Agent: time.Second, Requests: 5, Written: 100 << 20},
	} {
		large.AgentMemory = 2 << 20
		got := format(10, []cost{linear[0], usual}, []cost{linear[1], large}, 1)
		if want := "--:|\n| square | " + want + " | – | 1 → 2 MiB |\n"; !strings.HasSuffix(got, want) {
			t.Errorf("got\n%s\nwant the end\n%s", got, want)
		}
	}
}

func TestRequestsOfAllKindsAreCounted(t *testing.T) {
	const other = "# TYPE other_total counter\nother_total 100\n"
	const requests = "# TYPE apiserver_request_total counter\napiserver_request_total{verb=\"GET\"} 3\napiserver_request_total{verb=\"LIST\"} 4\n"
	if got, err := requestsIn([]byte(other + requests)); got != 7 || err != nil {
		t.Errorf("got %v and the error %v, want 7", got, err)
	}
	if _, err := requestsIn([]byte(other)); err == nil {
		t.Error("a missing metric counts as no requests")
	}
}
