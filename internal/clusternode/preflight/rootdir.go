package preflight

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// The errors of LockRootDir, for errors.Is.
var (
	// ErrUpstream is returned for a directory with an upstream kubelet's volume of an unsupported kind.
	ErrUpstream = errors.New("an upstream kubelet has mounted a volume that Holdfast does not support")
	// ErrRunning is returned for a directory that another kubelet is using.
	ErrRunning = errors.New("another node agent is running here")
)

const (
	markFile = "holdfast.json"
	lockFile = "holdfast.lock"
	// version is the version of the directory layout.
	version = 1
	maxMark = 4 << 10 // bytes
)

// mark is the content of markFile.
type mark struct {
	Version int `json:"version"`
}

// LockRootDir locks the existing directory dir until release is called or this process exits. It
// creates holdfast.lock and the versioned marker holdfast.json.
//
// It rejects a directory in which another kubelet is running, or for which CheckRootDir returns an
// error. Errors name the directory, the finding and the remedy.
func LockRootDir(ctx context.Context, dir string) (release func() error, err error) {
	lock, err := takeLock(dir)
	if err != nil {
		return nil, err
	}
	if upstreamRuns(ctx, dir) {
		err = fmt.Errorf("%s: %w: stop the upstream kubelet (systemctl disable --now kubelet); its pods keep running", dir, ErrRunning)
	} else {
		err = markRootDir(dir)
	}
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return lock.Close, nil
}

// upstreamRuns reports whether an upstream kubelet is running in dir. That kubelet does not take
// Holdfast's lock, so it is detected by the socket of its pod resources API.
func upstreamRuns(ctx context.Context, dir string) bool {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", filepath.Join(dir, "pod-resources", "kubelet.sock"))
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

// CheckRootDir returns why a node cannot use dir: a newer Holdfast has used it, or an upstream
// kubelet has left volumes in it that Holdfast could never unmount. It changes nothing.
func CheckRootDir(dir string) error {
	_, err := inspect(dir)
	return err
}

// markRootDir validates dir, and writes markFile unless dir already has it.
func markRootDir(dir string) error {
	marked, err := inspect(dir)
	if err != nil || marked {
		return err
	}
	return statefile.SaveIndented(filepath.Join(dir, markFile), mark{Version: version}, 0o644)
}

// inspect validates dir and reports whether it has Holdfast's marker.
func inspect(dir string) (marked bool, err error) {
	path := filepath.Join(dir, markFile)
	data, _, err := regularfile.ReadAll(path, maxMark)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		// The directory is new, or only an upstream kubelet has used it.
	case err != nil:
		return false, fmt.Errorf("root directory: %w", err)
	default:
		marked = true
		if err := readMark(path, data); err != nil {
			return false, err
		}
	}
	return marked, checkVolumes(dir)
}

// readMark returns an error if data, the content of markFile, is damaged or has a newer version.
func readMark(path string, data []byte) error {
	_, err := statefile.Decode[mark](path, data, version)
	if errors.Is(err, statefile.ErrDamaged) {
		return fmt.Errorf(`%w: write {"version":%d} into it if Holdfast alone has used this directory`, err, version)
	}
	return err
}

// checkVolumes returns an error for each volume in dir whose kind Holdfast does not implement.
func checkVolumes(dir string) error {
	var errs []error
	for _, pattern := range []string{"pods/*/volumes/*/*", "pods/*/volumeDevices/*/*"} {
		paths, err := fs.Glob(os.DirFS(dir), pattern)
		errs = append(errs, err)
		for _, path := range paths {
			parts := strings.Split(path, "/")
			uid := parts[1]
			kind := podvolumes.Kind(parts[3])
			name := parts[4]
			// UsableOffline covers every supported kind but emptyDir and hostPath, and a hostPath volume
			// has no directory here.
			isSupported := kind == podvolumes.EmptyDir || kind.UsableOffline()
			if !isSupported {
				errs = append(errs, fmt.Errorf("%s: %w: volume %s of the pod with UID %s is of kind %s. Move that pod to another node while the upstream kubelet runs",
					dir, ErrUpstream, name, uid, strings.ReplaceAll(string(kind), "~", "/")))
			}
		}
	}
	return errors.Join(errs...)
}

func takeLock(dir string) (io.Closer, error) {
	path := filepath.Join(dir, lockFile)
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the root directory: %w", err)
	}
	lock, err := filelock.Take(f)
	if errors.Is(err, filelock.ErrLocked) {
		holder, _, _ := regularfile.ReadAll(path, 32) // only for the message
		return nil, fmt.Errorf("%s: %w as process %s: stop that one, or give this one another --root-dir", dir, ErrRunning, strings.TrimSpace(string(holder)))
	}
	if err != nil {
		return nil, fmt.Errorf("lock the root directory: %w", err)
	}

	err = f.Truncate(0)
	if err == nil {
		_, err = fmt.Fprintln(f, os.Getpid())
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("write %s: %w", path, err), lock.Close())
	}
	return lock, nil
}
