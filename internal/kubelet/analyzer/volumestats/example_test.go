package volumestats_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/volumestats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// host has a local disk, and an NFS mount whose server never responds.
type host struct{}

func (host) Paths(types.UID) map[string]string {
	return map[string]string{"archive": "/mnt/nfs", "cache": "/var/cache"}
}

func (host) Measure(ctx context.Context, path string) (podvolumes.Usage, error) {
	if path == "/mnt/nfs" {
		<-ctx.Done()
		return podvolumes.Usage{}, ctx.Err()
	}
	return podvolumes.Usage{Method: podvolumes.ByWalk, UsedBytes: new(uint64(4096))}, nil
}

// A hung volume has no stats, and does not delay the other volumes of its pod.
func Example() {
	pod := &v1.Pod{Spec: v1.PodSpec{Volumes: []v1.Volume{
		{Name: "archive", VolumeSource: v1.VolumeSource{NFS: &v1.NFSVolumeSource{}}},
		{Name: "cache", VolumeSource: v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}},
	}}}
	pod.Spec.Containers = []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: "archive"}, {Name: "cache"}}}}
	analyzer := volumestats.New(volumestats.Config{
		Pods:     func() []*v1.Pod { return []*v1.Pod{pod} },
		Paths:    host{},
		Measurer: host{},
		Log:      slog.New(slog.DiscardHandler),
	})

	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	running.Go(func() { _ = analyzer.Run(ctx) }) // It returns nil.

	analyzer.Refresh(ctx, time.Minute, pod) // Like eviction, wait for the emptyDirs.
	for _, v := range analyzer.Volumes(pod) {
		fmt.Printf("%s: %d bytes, by %s\n", v.Name, *v.UsedBytes, v.Method)
	}

	// Output:
	// cache: 4096 bytes, by walk
}
