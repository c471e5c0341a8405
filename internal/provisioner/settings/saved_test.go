package settings

import (
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestSettingsAsSaved(t *testing.T) {
	for form, text := range testkit.Pasted("fast:\n  mountDir: /mnt/fast\n  hostDir: /mnt/fast\n") {
		got, warnings, err := Parse(map[string]string{"storageClassMap": text})
		switch {
		case err != nil:
			t.Errorf("%s: %v", form, err)
		case len(warnings) > 0:
			t.Errorf("%s: got the warnings %q, want none", form, warnings)
		case got.StorageClassMap["fast"].HostDir != "/mnt/fast":
			t.Errorf("%s: hostDir: got %q, want /mnt/fast", form, got.StorageClassMap["fast"].HostDir)
		}
	}
}

func TestSuspiciousSize(t *testing.T) {
	_, warnings, err := Parse(map[string]string{"directoryClassMap": "fast: {hostDir: /mnt/fast, capacity: 500m}"})
	want := []string{"directoryClassMap[fast].capacity is 500 thousandths of a byte; for megabytes, write 500Mi"}
	if err != nil || !slices.Equal(warnings, want) {
		t.Errorf("got %q, %v; want %q", warnings, err, want)
	}
}
