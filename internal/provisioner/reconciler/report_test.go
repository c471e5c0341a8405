package reconciler

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/diskselector"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

func TestEmptyClassSaysWhy(t *testing.T) {
	for name, tc := range map[string]struct {
		class settings.Class
		want  string
	}{
		"no entry":       {settings.Class{NamePattern: "*"}, "link a device in it"},
		"a pattern":      {settings.Class{NamePattern: "ssd*"}, `namePattern "ssd*"`},
		"a selector":     {settings.Class{DeviceSelector: &diskselector.Selector{}}, "has selected no disk"},
		"an empty key":   {settings.Class{DeviceSelector: &diskselector.Selector{EmptyKeys: []string{"minSize"}}}, "correct or remove that key"},
		"an unknown key": {settings.Class{DeviceSelector: &diskselector.Selector{Frozen: true}}, "correct or remove that key"},
	} {
		r := &Reconciler{cfg: Config{Cache: volumecache.New()}}
		r.cfg.Cache.SetScan(&volumecache.Scan{Settings: &settings.Settings{StorageClassMap: map[string]settings.Class{"fast": tc.class}}})
		if got := r.EmptyClasses(); len(got) != 1 || !strings.Contains(got[0].Reason, tc.want) {
			t.Errorf("%s: got %+v, want one class with %q", name, got, tc.want)
		}
	}
}
