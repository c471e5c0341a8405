package ondemand

import (
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func TestDamagedVolumeNamesRestore(t *testing.T) {
	for name, test := range map[string]struct {
		step step
		err  error
		want bool
	}{
		"damaged image file":     {attach, fmt.Errorf("%w: e2fsck", dirpool.ErrDamaged), true},
		"missing data directory": {report, fs.ErrNotExist, true},
		"no free loop device":    {attach, unix.ENODEV, false},
	} {
		v := &volume{pool: &pool{}, claim: assignedClaim("db", "1Mi"), dir: &dirpool.Volume{Record: dirpool.Record{Claim: "default/db"}}}
		hint := v.status(test.step, test.err, lifecycle.Node{Standalone: true}).Hint
		if strings.Contains(string(hint), "restore --claim") != test.want {
			t.Errorf("%s: got the hint %q", name, hint)
		}
	}
}

func TestVanishedVolumeNamesRestore(t *testing.T) {
	v := &volume{name: "pvc-1", pool: &pool{}, pv: &corev1.PersistentVolume{}}
	if hint := v.vanishedHint(lifecycle.Node{Standalone: true}); !strings.Contains(string(hint), `"holdfast restore --claim CLAIM BACKUP"`) {
		t.Errorf("the hint is: %s", hint)
	}
}
