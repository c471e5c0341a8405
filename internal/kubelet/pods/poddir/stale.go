package poddir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// HasStaleMounts reports whether a running container's mounts lead into a pod directory other than
// the current one, because the root directory was changed, emptied or replaced by a copy.
//
// The evidence is the termination message file, which both Holdfast and the upstream kubelet create for each
// container and retain while the container runs. Unlike the container's mount table, the file is available
// with every runtime.
func (f *Dirs) HasStaleMounts(uid types.UID, c *observed.ContainerStatus) bool {
	relativeDir := criconfig.ContainerDir("/", uid, c.Name)
	for _, m := range c.Mounts {
		mounted := m.GetHostPath()
		if strings.HasSuffix(filepath.Dir(mounted), relativeDir) {
			return isStale(mounted, filepath.Join(f.root, relativeDir, filepath.Base(mounted)), c.StartedAt)
		}
	}
	return false
}

// isStale reports whether a container has mounted another file than the file that is now at the path
// current. The container started at startedAt, and mounted is the host path of its mount. An I/O error is
// not taken as proof of a stale mount.
func isStale(mounted, current string, startedAt time.Time) bool {
	mountedInfo, errMounted := os.Stat(mounted)
	currentInfo, errCurrent := os.Stat(current)
	if err := errors.Join(errMounted, errCurrent); err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	if !os.SameFile(mountedInfo, currentInfo) {
		return true
	}
	var stat unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, current, 0, unix.STATX_BTIME, &stat); err != nil || stat.Mask&unix.STATX_BTIME == 0 {
		return false
	}
	// A copy was created after the container started, and after the modification time that it inherited. The
	// second test guards against a clock that was set back while the container started.
	created := time.Unix(stat.Btime.Sec, int64(stat.Btime.Nsec))
	return created.After(startedAt) && created.After(currentInfo.ModTime())
}
