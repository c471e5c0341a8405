package ondemand

import (
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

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
		if strings.Contains(hint, "restore --claim") != test.want {
			t.Errorf("%s: got the hint %q", name, hint)
		}
	}
}
