package volumestats

import (
	"fmt"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

func TestClaimSize(t *testing.T) {
	for name, tc := range map[string]struct {
		method                    podvolumes.Method
		used, available, capacity uint64
		size                      int64
		want                      string // available of capacity, and whether that is unenforced
	}{
		"a directory":            {podvolumes.ByWalk, 30, 4000, 4900, 100, "70 of 100 true"},
		"above its size":         {podvolumes.ByWalk, 293, 4000, 4900, 100, "0 of 100 true"},
		"on a full filesystem":   {podvolumes.ByWalk, 30, 5, 4900, 100, "5 of 100 true"},
		"a quota in blocks":      {podvolumes.ByQuota, 30, 971, 1001, 1000, "970 of 1000 false"},
		"a whole disk":           {podvolumes.ByFilesystem, 30, 80, 110, 100, "80 of 110 false"},
		"not from a provisioner": {podvolumes.ByWalk, 30, 4000, 4900, 0, "4000 of 4900 false"},
	} {
		usage := podvolumes.Usage{Method: tc.method, UsedBytes: &tc.used, AvailableBytes: &tc.available, CapacityBytes: &tc.capacity}
		m := withClaimSize(podvolumes.Measurement{Usage: usage}, tc.size)
		if got := fmt.Sprint(*m.AvailableBytes, " of ", *m.CapacityBytes, " ", m.Unenforced); got != tc.want {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
	}
}
