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
	usual := []cost{{Name: "linear", Command: time.Second}, {Name: "square", Agent: time.Second, AgentMemory: 1 << 20}}
	large := []cost{{Name: "linear", Command: 10 * time.Second}, {Name: "square", Command: time.Second, Agent: 99 * time.Second, AgentMemory: 2 << 20}}
	got := format(10, usual, large, 1)
	if want := "--:|\n| square | 1.000 s | 100.000 s | 100.0 | – | 1 → 2 MiB |\n"; !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant the end\n%s", got, want)
	}
}
