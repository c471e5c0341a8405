package podvolumes

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestContentLimit(t *testing.T) {
	large := api{"ConfigMap ns/cm": &v1.ConfigMap{Data: map[string]string{"k": strings.Repeat("x", 1<<20), "empty": ""}}}
	copies := func(n int, key, dir string) v1.Volume {
		return configMap("cm", func(source *v1.ConfigMapVolumeSource) {
			for i := range n {
				source.Items = append(source.Items, v1.KeyToPath{Key: key, Path: fmt.Sprint(dir, i)})
			}
		})
	}
	source := v1.VolumeProjection{ConfigMap: &v1.ConfigMapProjection{LocalObjectReference: v1.LocalObjectReference{Name: "cm"}}}

	// The steps are the volumes of one pod, in order.
	steps := []struct {
		name   string
		volume v1.Volume
		fits   bool
	}{
		{"too many sources", projected(nil, slices.Repeat([]v1.VolumeProjection{source}, 130)...), false},
		{"too many directories", copies(130, "empty", strings.Repeat("d/", 1024)), false},
		{"a large volume", copies(100, "k", ""), true},
		{"a second large volume", copies(30, "k", ""), false},
		{"a small volume after a failure", copies(1, "k", ""), true},
	}
	var r PodResolver
	var firstBytes []*byte
	for _, step := range steps {
		got, err := r.Resolve(t.Context(), pod(nil, step.volume), &step.volume, large, Host{})
		switch {
		case step.fits && err != nil:
			t.Fatalf("%s: %v", step.name, err)
		case step.fits:
			firstBytes = append(firstBytes, &got.Files["0"].Data[0])
		case err == nil || !strings.Contains(err.Error(), "exceed the limit of 128 MiB"):
			t.Errorf("%s: got %v, want the limit", step.name, err)
		}
	}
	if firstBytes[0] != firstBytes[1] {
		t.Error("two volumes have separate copies of one ConfigMap")
	}
}

func TestNestedMountpointsCountAsContent(t *testing.T) {
	volume := configMap("cm", nil)
	p := pod(func(p *v1.Pod) {
		for depth := range 100 {
			p.Spec.Containers[0].VolumeMounts = append(p.Spec.Containers[0].VolumeMounts, v1.VolumeMount{Name: "v", MountPath: strings.Repeat("/d", depth+1)})
		}
	}, volume)
	_, err := new(PodResolver).Resolve(t.Context(), p, &volume, objects, Host{})
	if err == nil || !strings.Contains(err.Error(), "exceed the limit") {
		t.Errorf("got %v, want the limit", err)
	}
}
