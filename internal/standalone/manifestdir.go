package standalone

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// modeCheckedFile marks a root directory whose manifest directory has had its mode checked.
const modeCheckedFile = "state/manifest-mode-checked"

// createManifestDir creates the default manifest directory at the first start. Only root can read it, because
// manifests contain Secrets.
func createManifestDir(dir string, in *instance.Instance) error {
	if dir != in.ManifestDir() {
		// A user's directory may appear later, for example as a mount.
		return nil
	}
	docs, _ := manifestdir.Saved(in.ManifestState(), apikinds.NewParser())
	isFromDir := func(d manifest.Document) bool { return !manifestdir.InRevision(d.File) }
	if slices.ContainsFunc(docs, isFromDir) {
		// The directory has had manifests. If it is missing now, an empty replacement would remove the
		// running pods.
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create the manifest directory: %w", err)
	}
	return nil
}

// closeManifestDir closes the default manifest directory if the node has created it readable by all. It does so only
// once, so that the owner can open the directory again.
func closeManifestDir(in *instance.Instance) error {
	marker := in.Path(modeCheckedFile)
	if _, err := os.Lstat(marker); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if dir := in.ManifestDir(); hasDefaultPermissions(dir) && wasCreatedAtFirstStart(dir, in) {
		if err := os.Chmod(dir, 0o700); err != nil {
			return err
		}
	}
	return atomicfile.Write(marker, nil, 0o600)
}

// hasDefaultPermissions reports whether dir is a directory with the mode 0755 that nothing shares with another user or group.
func hasDefaultPermissions(dir string) bool {
	var stat unix.Stat_t
	if unix.Lstat(dir, &stat) != nil {
		return false
	}
	isOwn := int(stat.Uid) == os.Geteuid() && int(stat.Gid) == os.Getegid()
	_, errACL := unix.Lgetxattr(dir, "system.posix_acl_access", nil)
	return stat.Mode == unix.S_IFDIR|0o755 && isOwn && errACL != nil
}

// wasCreatedAtFirstStart reports whether dir was created after the state directory and before the store, which is when
// the node creates it. It also reports true if the filesystem does not record that.
func wasCreatedAtFirstStart(dir string, in *instance.Instance) bool {
	created := birthTime(dir)
	if created.IsZero() {
		return true
	}
	store := birthTime(in.Path("etcd"))
	isAfterStore := !store.IsZero() && created.After(store)
	return !created.Before(birthTime(in.Path("state"))) && !isAfterStore
}

// birthTime returns when a file was created, or the zero value if that is unknown.
func birthTime(path string) time.Time {
	var stat unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &stat); err != nil || stat.Mask&unix.STATX_BTIME == 0 {
		return time.Time{}
	}
	return time.Unix(stat.Btime.Sec, int64(stat.Btime.Nsec))
}
