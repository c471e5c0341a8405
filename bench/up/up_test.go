package main

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/bench/podlife"
)

func TestMarkdown(t *testing.T) {
	r := &report{
		Warm:     starts{API: podlife.Series{time.Second}, Ready: podlife.Series{2 * time.Second}, Pod: podlife.Series{3 * time.Second}},
		PodStart: podlife.Series{500 * time.Millisecond},
	}
	got := r.markdown()
	for _, want := range []string{
		"| restart: ready for pods | 2.00 | 2.00 | 2.00 |",
		"| create → Ready, image present | 0.50 | 0.50 | 0.50 | 0.50 |",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("no line %q in:\n%s", want, got)
		}
	}
}
