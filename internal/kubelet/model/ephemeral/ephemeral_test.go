package ephemeral

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// A deleted file is added only where it cannot have been counted already.
func TestNothingIsCountedTwice(t *testing.T) {
	walked := time.Unix(100, 0)
	before, after := walked.Add(-time.Second), walked.Add(time.Second)
	u := Usage{
		ImageVolumes: map[string]Amount{"c": {20, 2}, "other": {9000, 9}},
		Deleted: []DeletedFile{
			{Volume: "v", Bytes: 300, Since: before},
			{Volume: "v", Bytes: 9000, Since: after},
			{Volume: "other", Bytes: 9000, Since: before},
			{ContainerID: "c", Bytes: 500, Since: before},
			{ContainerID: "c", Bytes: 9000, Since: after},
		},
	}
	layer := u.Layer("c", stats.FsStats{Time: metav1.NewTime(walked), UsedBytes: new(uint64(1))})
	if *layer.UsedBytes != 521 || layer.InodesUsed != nil {
		t.Errorf("layer has %d bytes and %v inodes, want 521 and unknown", *layer.UsedBytes, layer.InodesUsed)
	}
	m := podvolumes.Measurement{Name: "v", Time: walked, Usage: podvolumes.Usage{
		UsedBytes: new(uint64(1)), CapacityBytes: new(uint64(400)), AvailableBytes: new(uint64(399)),
	}}
	for method, want := range map[podvolumes.Method][2]uint64{podvolumes.ByWalk: {301, 99}, podvolumes.ByQuota: {1, 399}} {
		m.Method = method
		v := u.Volume(m)
		if got := [2]uint64{*v.UsedBytes, *v.AvailableBytes}; got != want {
			t.Errorf("%s: used and available = %v, want %v", method, got, want)
		}
	}
}
