package podvolumes

import (
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestConfine(t *testing.T) {
	confine := func(path string, ownData bool) (string, bool) {
		if ownData {
			return "/root" + path, false
		}
		return path, true
	}
	r := resolver{host: Host{Confine: confine}}
	for name, test := range map[string]struct {
		volume   Volume
		path     string
		readOnly bool
	}{
		"a PersistentVolume":       {Volume{HostPath: "/srv", PV: &v1.PersistentVolume{}}, "/root/srv", false},
		"a directory to create":    {Volume{HostPath: "/srv", HostPathType: v1.HostPathDirectoryOrCreate}, "/root/srv", false},
		"a directory of the host":  {Volume{HostPath: "/srv", HostPathType: v1.HostPathDirectory}, "/srv", true},
		"a hostPath without types": {Volume{HostPath: "/srv"}, "/srv", true},
	} {
		if got := r.confine(test.volume); got.HostPath != test.path || got.ReadOnly != test.readOnly {
			t.Errorf("%s: got %s, read-only: %t", name, got.HostPath, got.ReadOnly)
		}
	}
}
