package runtimehost

import (
	"slices"
	"testing"
)

func TestRuntimeDirs(t *testing.T) {
	for exe, want := range map[string][]string{
		"/usr/bin/holdfast":       {"/usr/bin/runtime", "/usr/libexec/holdfast"},
		"/usr/local/bin/holdfast": {"/usr/local/bin/runtime", "/usr/local/libexec/holdfast", "/usr/libexec/holdfast"},
		"/tmp/copy/holdfast":      {"/tmp/copy/runtime", "/usr/libexec/holdfast"},
	} {
		if got := runtimeDirs(exe); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", exe, got, want)
		}
	}
}
