package diskselector

import (
	"fmt"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

func parse(t *testing.T, text string) *Selector {
	t.Helper()
	var s Selector
	if err := yaml.UnmarshalStrict([]byte(text), &s); err != nil {
		t.Fatal(err)
	}
	return &s
}

func TestMatches(t *testing.T) {
	devices := []diskprobe.Device{
		{Path: "hdd", Number: 1, Whole: 1, Size: 4 << 40, Model: "ACME HD/4", Rotational: true, Physical: true},
		{Path: "part", Number: 2, Whole: 1, Size: 1 << 40, Model: "ACME HD/4", Rotational: true, Physical: true},
		{Path: "ssd", Number: 3, Whole: 3, Size: 1 << 40, Model: "Flash 1", Physical: true},
		{Path: "virtio", Number: 4, Whole: 4, Size: 1 << 30, Physical: true},
		{Path: "loop", Number: 5, Whole: 5, Size: 1 << 40},
	}
	for _, tc := range []struct {
		selector string
		atPaths  map[uint64]bool
		want     string
	}{
		{"minSize: 1Ti", nil, "hdd ssd"},
		{"maxSize: 1Ti", nil, "ssd virtio"},
		{"rotational: true", nil, "hdd"},
		{"{rotational: false, minSize: 2Gi}", nil, "ssd"},
		{"models: [ACME*, other]", nil, "hdd"},
		{`models: ["*"]`, nil, "hdd ssd"},
		{"paths: [/dev/x]", nil, ""},
		{"paths: [/dev/x]", map[uint64]bool{2: true, 5: true}, "part loop"},
		{"paths: [/dev/x]", map[uint64]bool{1: true, 2: true}, "hdd"},
		{"{paths: [/dev/x], maxSize: 1Ti}", map[uint64]bool{1: true, 2: true, 3: true}, "ssd"},
	} {
		var got []string
		for _, d := range devices {
			if parse(t, tc.selector).matches(d, tc.atPaths) {
				got = append(got, d.Path)
			}
		}
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s with %v: got %q, want %q", tc.selector, tc.atPaths, got, tc.want)
		}
	}
}

func TestValidate(t *testing.T) {
	for text, want := range map[string]string{
		"rotational: false":            "<nil>",
		"{}":                           "every disk",
		"paths: []":                    "every disk",
		"maxSize: 0":                   "want a size",
		"{minSize: 2Gi, maxSize: 1Gi}": "above maxSize",
		`models: ["["]`:                "models:",
		"paths: [sd*]":                 "paths:",
		"paths: [/dev/../etc/*]":       "paths:",
	} {
		if got := fmt.Sprint(parse(t, text).Validate()); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

func TestLinkName(t *testing.T) {
	if got, want := LinkName("t10.ATA  Disk/1"), "selected-t10.ATA-Disk-1-f8f7f131dabb"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if long := strings.Repeat("x", 300); LinkName(long+"a") == LinkName(long+"b") || len(LinkName(long)) > 100 {
		t.Errorf("long IDs collide or exceed a file name: %q", LinkName(long))
	}
}
