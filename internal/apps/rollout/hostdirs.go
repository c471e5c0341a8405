package rollout

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// dirTimeout bounds the read of a host directory.
const dirTimeout = 15 * time.Second

// errUnresponsive holds no edit, because the edit may be what moves an application off a dead mount.
var errUnresponsive = errors.New("the directory does not respond")

// A store is a claim or a host directory that a container mounts writable. One field is set.
type store struct {
	claim manifest.Key
	dir   string
}

func (s store) String() string {
	if s.dir != "" {
		return "hostPath " + s.dir
	}
	return "claim " + claimNames(s.claim)
}

// storesOf returns the stores of a document's containers by mount path.
func storesOf(d manifest.Document) map[string]store {
	pod, _ := d.Pod()
	if pod == nil || !IsServer(d.Key) {
		return nil
	}

	volumes := storesByVolume(d, pod)
	stores := map[string]store{}
	for _, c := range pod.Spec.Containers {
		for _, m := range c.VolumeMounts {
			if s, ok := volumes[m.Name]; ok && !m.ReadOnly {
				stores[path.Clean(m.MountPath)] = s
			}
		}
	}
	return stores
}

// storesByVolume returns the stores of the volumes of a document's pod, by volume name.
func storesByVolume(d manifest.Document, pod *v1.Pod) map[string]store {
	volumes := map[string]store{}
	for _, v := range pod.Spec.Volumes {
		switch {
		case v.HostPath != nil && hostvolume.IsData(v.HostPath):
			volumes[v.Name] = store{dir: path.Clean(v.HostPath.Path)}
		case v.PersistentVolumeClaim != nil && !hasClaimTemplate(d, v.Name):
			volumes[v.Name] = store{claim: manifest.Key{Kind: kindClaim, Namespace: d.Key.Namespace, Name: v.PersistentVolumeClaim.ClaimName}}
		}
	}
	return volumes
}

// A move gives a workload another store at the same mount path.
type move struct {
	// old is the workload before the edit, which may have renamed it.
	old      manifest.Key
	doc      manifest.Document
	from, to store
}

// hostMoves returns the moves from or to a host directory after which no workload mounts the old store.
func (e Edit) hostMoves() []move {
	var used []store
	for _, d := range e.After {
		used = slices.AppendSeq(used, maps.Values(storesOf(d)))
	}

	var moves []move
	for _, c := range e.written() {
		candidates := []manifest.Document{c.Old}
		if c.Old.Object == nil {
			candidates = e.Removed() // it may have been renamed
		}
		after := storesOf(c.New)
		for _, old := range candidates {
			before := storesOf(old)
			for _, at := range slices.Sorted(maps.Keys(after)) {
				from, wasMounted := before[at]
				if to := after[at]; wasMounted && (from.dir != "" || to.dir != "") && !slices.Contains(used, from) {
					moves = append(moves, move{old: old.Key, doc: c.New, from: from, to: to})
				}
			}
		}
	}
	return moves
}

// checkHostDirs is checkClaims for an edit in which the old or the new store is a host directory.
func (c *Cluster) checkHostDirs(ctx context.Context, e Edit, s *Snapshot, f *Findings) error {
	for _, m := range e.hostMoves() {
		leaves, err := c.leavesData(ctx, e, m, s)
		if err != nil && !errors.Is(err, errUnresponsive) {
			return err
		}
		if leaves {
			f.hold(m.doc, "", fmt.Sprintf("it would start on the empty %s, while it stores its data in %s", m.to, m.from),
				"undo the edit; or stop the application, copy the data, and start it; to start empty, "+skipChecks)
		}
	}
	return nil
}

// leavesData reports whether a move leads from a store with data to an empty store. A running program may write
// its first file only when it stops, as Redis does.
func (c *Cluster) leavesData(ctx context.Context, e Edit, m move, s *Snapshot) (bool, error) {
	wasEmpty, err := c.isEmpty(ctx, e, m.from)
	if err != nil || (wasEmpty && !s.hasReadyPod(m.old)) {
		return false, err
	}
	return c.isEmpty(ctx, e, m.to)
}

// isEmpty reports whether a store is known to have no data. A claim may have data if it exists or names a source.
func (c *Cluster) isEmpty(ctx context.Context, e Edit, s store) (bool, error) {
	if s.dir != "" {
		result := make(chan bool, 1) // a read from a dead mount cannot be interrupted, so it is abandoned
		go func() { result <- isEmptyDir(s.dir) }()
		select {
		case empty := <-result:
			return empty, nil
		case <-time.After(dirTimeout):
			return false, errUnresponsive
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	if d, _ := Find(e.After, s.claim); namesDataSource(d) {
		return false, nil
	}
	live, err := c.Data(ctx, s.claim)
	return live == nil, err
}

// namesDataSource reports whether a document is a claim that does not start empty.
func namesDataSource(d manifest.Document) bool {
	claim, ok := d.Object.(*v1.PersistentVolumeClaim)
	return ok && (claim.Spec.VolumeName != "" || claim.Spec.DataSource != nil || claim.Spec.DataSourceRef != nil)
}

// isEmptyDir reports whether a path is missing, or a directory with no more than a new filesystem has.
func isEmptyDir(name string) bool {
	dir, err := os.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	defer dir.Close()
	names, err := dir.Readdirnames(2)
	return errors.Is(err, io.EOF) || slices.Equal(names, []string{"lost+found"})
}
