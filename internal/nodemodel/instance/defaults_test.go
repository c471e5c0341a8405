package instance_test

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

func TestDefaultsRelease(t *testing.T) {
	for generation, want := range map[int]string{
		0:                       "0.1.0",
		instance.DefaultsOf030:  "0.3.0",
		instance.DefaultsOf090:  "0.9.0",
		instance.DefaultsOf0110: "0.11.0",
		1000:                    "",
	} {
		if got := (&instance.Instance{Defaults: generation}).DefaultsRelease(); got != want {
			t.Errorf("generation %d: got %q, want %q", generation, got, want)
		}
	}

	created, err := instance.OpenOrCreate(t.TempDir()+"/node", pick)
	if err != nil {
		t.Fatal(err)
	}
	if created.DefaultsRelease() == "" {
		t.Errorf("the generation %d of a new instance has no release", created.Defaults)
	}
}
