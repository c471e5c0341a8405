package poddir

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskusage"
)

// LogUsage measures a pod's logs, by container. If ctx is done it returns the partial result, which
// is a lower bound.
func (f *Dirs) LogUsage(ctx context.Context, pod *v1.Pod) (map[string]stats.FsStats, error) {
	dir, err := f.logDir(pod.Namespace, pod.Name, pod.UID)
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	logs := map[string]stats.FsStats{}
	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		usage, err := measureDir(ctx, filepath.Join(dir, e.Name()))
		if err != nil {
			return nil, err
		}
		logs[e.Name()] = usage
	}
	return logs, nil
}

// measureDir measures a directory. If ctx is done it returns the partial result. A missing directory is
// empty.
func measureDir(ctx context.Context, dir string) (stats.FsStats, error) {
	used, err := diskusage.Measure(ctx, dir, diskusage.Options{})
	if errors.Is(err, fs.ErrNotExist) || ctx.Err() != nil {
		err = nil
	}
	return stats.FsStats{Time: metav1.Now(), UsedBytes: &used.Bytes, InodesUsed: &used.Inodes}, err
}
