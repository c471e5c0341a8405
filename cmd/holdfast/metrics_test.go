package main

import "testing"

func TestMetricsServerByName(t *testing.T) {
	if code := run(t.Context(), []string{"/metrics-server", "--metric-resolution=15s", "--version"}); code != 0 {
		t.Errorf("exit code %d", code)
	}
}
