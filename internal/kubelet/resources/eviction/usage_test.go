package eviction

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
)

// exitedID is the ID of the exited container that each pod of a host has.
const exitedID = "exited"

// otherFiles provides the usage of a host's pods outside volumes, logs and layers.
type otherFiles struct{ *host }

func (otherFiles) Refresh(context.Context, ...*v1.Pod) {}

func (o otherFiles) Usage(uid types.UID) (u ephemeral.Usage) {
	o.do(func() { u = o.pods[uid].other })
	if u.Time.IsZero() {
		u.Time = time.Now()
	}
	return u
}

func TestWhatCountsTowardLimits(t *testing.T) {
	sixty := ephemeral.Amount{Bytes: 60}
	for name, test := range map[string]struct {
		exited  uint64
		other   ephemeral.Usage
		evicted bool
	}{
		"the layer of an exited container": {exited: 60},
		"the hosts file":                   {other: ephemeral.Usage{Files: []ephemeral.File{{Name: "/etc/hosts", Amount: sixty}}}, evicted: true},
		"a file of the runtime":            {other: ephemeral.Usage{Files: []ephemeral.File{{Name: "/etc/hostname", Runtime: true, Amount: sixty}}}, evicted: true},
		"an image's volume":                {other: ephemeral.Usage{ImageVolumes: map[string]ephemeral.Amount{"c": sixty}}, evicted: true},
		"a deleted file in the layer":      {other: ephemeral.Usage{Deleted: []ephemeral.DeletedFile{{ContainerID: "c", Bytes: 60}}}, evicted: true},
		"a deleted file in an emptyDir":    {other: ephemeral.Usage{Deleted: []ephemeral.DeletedFile{{Volume: "v", Bytes: 20}}}, evicted: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHost(subjectOf("p", mayHave(100), layer(60, 1), volume(1, 1), emptyDirOf("v", 20, "")))
				h.pods["p"].exited, h.pods["p"].other = test.exited, test.other
				var want []string
				if test.evicted {
					want = []string{"Evicted p disrupted=false", "kill p in 1s"}
				}
				start(t, h, hard()).after(time.Minute, "", want...)
			})
		})
	}
}

func TestConfigMapCountsTowardNoLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		configMap := func(s *subject) {
			s.pod.Spec.Volumes = []v1.Volume{{Name: "v", VolumeSource: v1.VolumeSource{ConfigMap: &v1.ConfigMapVolumeSource{}}}}
		}
		h := newHost(subjectOf("p", mayHave(100), layer(60, 1), volume(60, 1), configMap))
		start(t, h, hard()).after(time.Minute, "")
	})
}

// The layer or volume may hold the data that replaced a file which was open at an earlier time.
func TestDeletedFileOfAnEarlierMeasurement(t *testing.T) {
	for name, file := range map[string]ephemeral.DeletedFile{"layer": {ContainerID: "c", Bytes: 60}, "emptyDir": {Volume: "v", Bytes: 20}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHost(subjectOf("p", mayHave(100), layer(60, 1), volume(1, 1), emptyDirOf("v", 20, "")))
				h.pods["p"].other = ephemeral.Usage{Time: time.Now().Add(-20 * time.Second), Deleted: []ephemeral.DeletedFile{file}}
				start(t, h, hard()).after(time.Minute, "")
			})
		})
	}
}

// A file is ranked under pressure of the filesystem that holds it.
func TestFilesOnSeparateFilesystems(t *testing.T) {
	u := &podUsage{files: []ephemeral.File{{Amount: ephemeral.Amount{Bytes: 1}}, {Runtime: true, Amount: ephemeral.Amount{Bytes: 20}}}}
	got := [3]int64{usageOf(NodeFSAvailable, ownImages, u), usageOf(ImageFSAvailable, ownImages, u), usageOf(NodeFSAvailable, oneDisk, u)}
	if want := [3]int64{1, 20, 21}; got != want {
		t.Errorf("usage of nodefs, imagefs and a common disk = %v, want %v", got, want)
	}
}
