package podsync

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/allocation"
)

func TestResizeVolumeInMemory(t *testing.T) {
	var sizes []int64 // MiB
	w := newWorld(t, func(c *Config) {
		c.ResizeMemory = func(_ types.UID, _ string, size int64) error {
			if size < 8*mib {
				return errors.New("full")
			}
			sizes = append(sizes, size/mib)
			return nil
		}
	})
	w.paths["shm"] = t.TempDir()
	w.main().VolumeMounts = []v1.VolumeMount{{Name: "shm", MountPath: "/dev/shm"}}
	resize := func(memory string, sizeLimit *resource.Quantity) {
		w.size(memory)
		source := v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{Medium: v1.StorageMediumMemory, SizeLimit: sizeLimit}}
		w.pod.Spec.Volumes = []v1.Volume{{Name: "shm", VolumeSource: source}}
		w.mustSync()
	}

	resize("64Mi", new(resource.MustParse("16Mi")))
	w.mustSync()
	resize("64Mi", new(resource.MustParse("32Mi")))
	resize("64Mi", nil)
	resize("128Mi", nil)
	w.wantProgress(nil)
	if diff := cmp.Diff(sizes, []int64{16, 32, 64, 128}); diff != "" {
		t.Errorf("sizes: got -, want +:\n%s", diff)
	}

	resize("128Mi", new(resource.MustParse("4Mi")))
	w.wantProgress(&allocation.Progress{Error: `cannot resize volume "shm" to 4194304 bytes: full`, Generation: w.pod.Generation})
	resize("128Mi", new(resource.MustParse("8Mi")))
	w.wantProgress(nil)
}
