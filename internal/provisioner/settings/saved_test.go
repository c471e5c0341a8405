package settings

import (
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestSettingsAsSaved(t *testing.T) {
	for form, text := range testkit.Pasted("fast:\n  mountDir: /mnt/fast\n  hostDir: /mnt/fast\n") {
		got, warnings, err := Parse(map[string]string{"storageClassMap": text})
		if err != nil || len(warnings) > 0 || got.StorageClassMap["fast"].HostDir != "/mnt/fast" {
			t.Errorf("%s: got %v, %q, %v", form, got, warnings, err)
		}
	}
}
