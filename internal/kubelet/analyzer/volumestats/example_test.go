package volumestats_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/volumestats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

const mib = 1 << 20

// A host has a local directory, and an NFS mount that hangs until nfsUp is closed.
type host struct {
	scratchBytes atomic.Uint64
	nfsUp        chan struct{}
}

func (*host) IsLost(types.UID, string) bool { return false }

func (*host) Paths(types.UID) map[string]string {
	return map[string]string{"archive": "/mnt/nfs", "scratch": "/var/scratch"}
}

func (h *host) Measure(_ context.Context, path string) (podvolumes.Usage, error) {
	if path == "/mnt/nfs" {
		<-h.nfsUp // Like a system call, it ignores the context.
		return podvolumes.Usage{Method: podvolumes.ByFilesystem, UsedBytes: new(uint64(700 * mib))}, nil
	}
	return podvolumes.Usage{Method: podvolumes.ByWalk, UsedBytes: new(h.scratchBytes.Load())}, nil
}

// Each volume of a pod is measured independently, so a hung volume delays no other.
// Simulated: the pod, and the filesystems of its two volumes.
func Example() {
	pod := &v1.Pod{Spec: v1.PodSpec{
		Containers: []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: "archive"}, {Name: "scratch"}}}},
		Volumes: []v1.Volume{
			{Name: "archive", VolumeSource: v1.VolumeSource{NFS: &v1.NFSVolumeSource{}}},
			{Name: "scratch", VolumeSource: v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}},
		},
	}}
	h := &host{nfsUp: make(chan struct{})}
	analyzer := volumestats.New(volumestats.Config{
		Pods:     func() []*v1.Pod { return []*v1.Pod{pod} },
		Paths:    h,
		Measurer: h,
		Log:      slog.New(slog.DiscardHandler),
	})
	report := func() {
		used := map[string]string{"archive": "unknown", "scratch": "unknown"}
		for _, v := range analyzer.Volumes(pod) {
			used[v.Name] = fmt.Sprint(*v.UsedBytes/mib, " MiB")
		}
		fmt.Printf("  -> archive: %s, scratch: %s\n", used["archive"], used["scratch"])
	}

	fmt.Println("A pod has the volumes archive, whose NFS server hangs, and scratch, with 1 MiB of files.")
	h.scratchBytes.Store(1 * mib)
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	running.Go(func() { _ = analyzer.Run(ctx) }) // It returns nil.
	analyzer.Refresh(ctx, time.Minute, pod)      // Like eviction, wait for the emptyDirs.
	report()

	fmt.Println("The pod writes 4 MiB more to scratch, while the measurement of archive still hangs.")
	h.scratchBytes.Add(4 * mib)
	analyzer.RefreshSince(ctx, time.Now(), pod)
	report()

	fmt.Println("The NFS server responds at last.")
	close(h.nfsUp)
	for len(analyzer.Volumes(pod)) < 2 {
		time.Sleep(time.Millisecond)
	}
	report()

	// Output:
	// A pod has the volumes archive, whose NFS server hangs, and scratch, with 1 MiB of files.
	//   -> archive: unknown, scratch: 1 MiB
	// The pod writes 4 MiB more to scratch, while the measurement of archive still hangs.
	//   -> archive: unknown, scratch: 5 MiB
	// The NFS server responds at last.
	//   -> archive: 700 MiB, scratch: 5 MiB
}
