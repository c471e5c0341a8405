package volumeplugin

import (
	"context"
	"errors"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// What the host has mounted over a pod's volume or subPath stays mounted when the pod's mounts are removed.
func TestLateMountOfHostRemains(t *testing.T) {
	id := podvolumes.ID{Kind: podvolumes.Local, Dir: "pv-1"}
	removals := map[string]func(*testing.T, *Host) error{
		"teardown": func(t *testing.T, h *Host) error {
			return errors.Join(h.CleanSubPaths(t.Context(), uid), h.TearDown(t.Context(), uid, id), h.RemovePod(t.Context(), uid))
		},
		"shutdown": func(t *testing.T, h *Host) error { return UnmountAll(t.Context(), string(h.layout)) },
	}
	// Each mounts something in the volume's directory, and returns a file that only this mount has.
	mounts := map[string]func(t *testing.T, source string) string{
		"volume": func(t *testing.T, source string) string {
			mountIn(t, source)
			t.Cleanup(func() { testkit.Must(t, unix.Unmount(source, unix.MNT_DETACH)) })
			return filepath.Join(source, "keep")
		},
		"subPath": func(t *testing.T, source string) string {
			mountIn(t, filepath.Join(source, "dir"))
			return filepath.Join(source, "dir/keep")
		},
		"file": func(t *testing.T, source string) string {
			upper, lower := filepath.Join(t.TempDir(), "upper"), filepath.Join(source, "file")
			write(t, upper, "data")
			testkit.Must(t, unix.Mount(upper, lower, "", unix.MS_BIND, ""))
			return lower
		},
	}
	for removal, remove := range removals {
		for place, mountLate := range mounts {
			t.Run(removal+"/"+place, func(t *testing.T) {
				h, source := newHost(t), t.TempDir()
				share(t, string(h.layout))
				share(t, source)
				write(t, filepath.Join(source, "file"), "hidden")
				path := setUp(t, h, podvolumes.Volume{ID: id, Name: "data", HostPath: source})
				for i, part := range []string{"dir", "file"} {
					s := SubPath{PodUID: uid, Volume: "data", VolumeDir: id.Dir, VolumePath: path, Path: part, Container: "app", Index: i}
					_, err := h.BindSubPath(t.Context(), s)
					testkit.Must(t, err)
				}
				kept := mountLate(t, source)

				testkit.Must(t, remove(t, h))
				if got := content(t, kept); got != "data" {
					t.Errorf("the host's mount has %q, want %q", got, "data")
				}
				if left := mountsBelow(t, string(h.layout)); len(left) > 0 {
					t.Errorf("left: %v", left)
				}
			})
		}
	}
}

// A local volume is checked before a container starts only while the pod's mount shows what the host has.
func TestRecheckOfLocalVolume(t *testing.T) {
	h, source := newHost(t), filepath.Join(t.TempDir(), "disk")
	mountIn(t, source)
	v := podvolumes.Volume{ID: podvolumes.ID{Kind: podvolumes.Local, Dir: "pv-1"}, Name: "data", PodUID: uid, HostPath: source, PV: &v1.PersistentVolume{}}
	setUp(t, h, v)
	errNoDisk := errors.New("no disk")
	h.checkLocal = func(context.Context, *v1.PersistentVolume, *v1.PersistentVolumeClaim) error { return errNoDisk }

	if err := h.CheckHostPath(t.Context(), &v, ""); !errors.Is(err, errNoDisk) {
		t.Errorf("the pod has the host's directory: got %v, want %v", err, errNoDisk)
	}
	testkit.Must(t, unix.Unmount(source, 0))
	if err := h.CheckHostPath(t.Context(), &v, ""); err != nil {
		t.Errorf("the pod has kept the disk: got %v", err)
	}
	testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
}
