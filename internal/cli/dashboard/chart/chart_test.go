package chart

import (
	"math"
	"testing"
)

func TestScale(t *testing.T) {
	for name, tc := range map[string]struct {
		value, base, floor, level, want int64
	}{
		"idle":              {0, 1000, 10e6, 0, 10e6},
		"cores":             {250e6, 1000, 1, 0, 300e6},
		"bytes":             {37 << 20, 1024, 1, 0, 60 << 20},
		"a limit is higher": {37 << 20, 1024, 1, 1 << 30, 2 << 30},
		"absurd":            {math.MaxInt64, 1024, 1, 0, math.MaxInt64},
	} {
		if got := NewScale([]*int64{nil, &tc.value}, tc.base, tc.floor, tc.level).Max; got != tc.want {
			t.Errorf("%s: Max = %d, want %d", name, got, tc.want)
		}
	}
}

func TestGapsAreNotDrawn(t *testing.T) {
	values := []*int64{nil, new(int64(5)), new(int64(10)), nil, nil, new(int64(99))}
	line, area := Scale{Buckets: len(values), Max: 10}.Paths(values)
	if want := "M100,50 150,50 250,0 300,0M500,0 550,0 600,0"; line != want {
		t.Errorf("line = %q, want %q", line, want)
	}
	if want := "M100,50 150,50 250,0 300,0 300,100 100,100ZM500,0 550,0 600,0 600,100 500,100Z"; area != want {
		t.Errorf("area = %q, want %q", area, want)
	}
}
