package rollout

import (
	"context"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestRevertDrift(t *testing.T) {
	greeting := func(value string) DataFunc {
		return func(context.Context, manifest.Key) (Data, error) { return Data{"greeting": []byte(value)}, nil }
	}
	workload, config := web("app", mount, settingsVolume), settings("greeting: hello")
	for name, tc := range map[string]struct {
		edit Edit
		live string
		want int
	}{
		"a patched file":      {Edit{After: parse(t, workload, config)}, "hi", 1},
		"an unchanged file":   {Edit{After: parse(t, workload, config)}, "hello", 0},
		"a patched chart":     {Edit{After: parse(t, workload), Opaque: true}, "hi", 1},
		"an unchanged chart":  {Edit{After: parse(t, workload), Opaque: true}, "hello", 0},
		"another application": {Edit{After: parse(t, config), Others: parse(t, workload)}, "hi", 1},
		"in no file":          {Edit{After: parse(t, workload)}, "hi", 0},
	} {
		all, err := tc.edit.RevertDrift(t.Context(), nil, greeting(tc.live), epoch)
		if got := WithoutUnchanged(t.Context(), all, greeting("hello")); err != nil || len(got) != tc.want {
			t.Errorf("%s: got %v and error %v, want %d reconfigurations", name, got, err, tc.want)
		}
	}
}
