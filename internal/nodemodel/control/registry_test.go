package control_test

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestProblemsAreReplacedByReporter(t *testing.T) {
	b := control.NewStatusRegistry()
	b.SetProblems("directory", []health.Problem{{File: "b.yaml", Message: "one"}, {File: "a.yaml", Line: 2, Message: "two"}})
	b.SetProblems("objects", []health.Problem{{File: "a.yaml", Line: 1, Message: "three"}})
	b.SetProblems("directory", []health.Problem{{File: "c.yaml", Message: "four"}})
	var got []string
	for _, f := range b.Problems() {
		got = append(got, f.Message)
	}
	if len(got) != 2 || got[0] != "three" || got[1] != "four" {
		t.Errorf("got %v", got)
	}
}
