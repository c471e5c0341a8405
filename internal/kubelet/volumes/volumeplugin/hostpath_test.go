package volumeplugin

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func hostPath(path string, kind v1.HostPathType) *podvolumes.Volume {
	return &podvolumes.Volume{ID: podvolumes.ID{Kind: podvolumes.HostPath, Dir: "v"}, Name: "v", PodUID: uid, HostPath: path, HostPathType: kind}
}

func TestCheckHostPathRepeatsTheChecks(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	inCluster := New(Config{Dir: t.TempDir()})
	for kind, want := range map[v1.HostPathType]error{v1.HostPathUnset: nil, v1.HostPathDirectory: fs.ErrNotExist} {
		if err := inCluster.CheckHostPath(t.Context(), hostPath(dir, kind), ""); !errors.Is(err, want) {
			t.Errorf("type %q: got %v, want %v", kind, err, want)
		}
	}

	errNoDisk := errors.New("no disk")
	standalone := New(Config{Dir: t.TempDir(), CheckHostPath: func(context.Context, string, bool) error { return errNoDisk }})
	if err := standalone.CheckHostPath(t.Context(), hostPath(dir, v1.HostPathDirectoryOrCreate), ""); !errors.Is(err, errNoDisk) || exists(dir) {
		t.Errorf("without the disk: got %v, and the directory exists: %t", err, exists(dir))
	}
}

// missingPart is the error for a missing disk inside a volume.
type missingPart string

func (p missingPart) Error() string          { return "no disk at " + string(p) }
func (missingPart) IsPartial() bool          { return true }
func (p missingPart) Spares(dir string) bool { return dir != string(p) }

func TestSubPathWaitsOnlyForItsOwnDisk(t *testing.T) {
	dir := t.TempDir()
	h := New(Config{Dir: t.TempDir(), CheckHostPath: func(context.Context, string, bool) error { return missingPart(dir + "/usb") }})
	for subPath, waits := range map[string]bool{"": true, "usb": true, "tv": false} {
		if err := h.CheckHostPath(t.Context(), hostPath(dir, v1.HostPathUnset), subPath); (err != nil) != waits {
			t.Errorf("subPath %q: got %v, want to wait: %t", subPath, err, waits)
		}
	}
	for _, bySubPath := range []bool{false, true} {
		v := hostPath(dir, v1.HostPathUnset)
		v.BySubPath = bySubPath
		if _, err := h.SetUp(t.Context(), v); (err == nil) != bySubPath {
			t.Errorf("a pod that mounts only subPaths (%t) gets %v", bySubPath, err)
		}
	}
}

func TestMissingDevices(t *testing.T) {
	for name, test := range map[string]struct {
		isStandalone  bool
		path, subPath string
		waits         bool
	}{
		"a cluster":             {false, "/dev/absent", "", false},
		"a standalone node":     {true, "/dev/absent", "", true},
		"a subPath":             {true, "/dev", "absent", true},
		"a present device":      {true, "/dev/null", "", false},
		"shared memory":         {true, "/dev/shm/absent", "", false},
		"a socket":              {true, "/run/absent.sock", "", true},
		"a socket as a subPath": {true, "/run", "absent.sock", true},
		"a socket in a cluster": {false, "/run/absent.sock", "", false},
		"a new directory":       {true, "/run/absent", "", false},
	} {
		h, v := New(Config{Dir: t.TempDir(), WaitForDevices: test.isStandalone}), hostPath(test.path, v1.HostPathUnset)
		_, err := h.SetUp(t.Context(), v)
		testkit.Must(t, err)

		if err := h.CheckHostPath(t.Context(), v, test.subPath); (err != nil) != test.waits {
			t.Errorf("%s: got %v, want to wait: %t", name, err, test.waits)
		}
	}
}

func TestContainerAwaitsASocketThatItHasSeen(t *testing.T) {
	h, v := New(Config{Dir: t.TempDir(), WaitForDevices: true}), hostPath(filepath.Join(t.TempDir(), "control"), v1.HostPathUnset)
	testkit.Must(t, unix.Mknod(v.HostPath, unix.S_IFSOCK|0o600, 0))
	err := h.CheckHostPath(t.Context(), v, "")
	testkit.Must(t, errors.Join(err, os.Remove(v.HostPath)))
	if err := h.CheckHostPath(t.Context(), v, ""); err == nil {
		t.Error("the container starts without its socket")
	}
}
