package volumeplugin

import (
	"errors"
	"io/fs"
	"os"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicdir"
)

// setUpContent writes the files of a ConfigMap, Secret, projected or downward API volume. All but
// ConfigMaps get their own tmpfs, so that no secret reaches a disk; if it cannot be mounted,
// nothing is written.
func (h *Host) setUpContent(dir string, v *podvolumes.Volume) error {
	isMount, err := mounted(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if errors.Is(err, fs.ErrNotExist) {
		if err := makeDir(dir); err != nil {
			return err
		}
	}
	if v.Kind.InMemory() && !isMount {
		if err := mountTmpfs(dir, 0, 0o755); err != nil {
			return err
		}
	}

	mode := fs.FileMode(0o755)
	if v.FSGroup != nil {
		if err := os.Lchown(dir, -1, int(*v.FSGroup)); err != nil {
			return err
		}
		mode |= fs.ModeSetgid
		h.markForUpstream(v)
	}
	if err := os.Chmod(dir, mode); err != nil {
		return err
	}
	if err := makeNested(dir, v.Nested); err != nil {
		return err
	}

	changed, err := atomicdir.Write(dir, v.Files, atomicdir.Options{GID: v.FSGroup})
	if changed {
		h.log.Debug("volume content written", "podUID", v.PodUID, "volume", v.Name)
	}
	return err
}

// markForUpstream writes the marker of the emptyDir in which the upstream kubelet keeps such files. Without it,
// upstream would make them writable for the fsGroup after a switch, and programs reject a key with that mode.
// The pod does not need the marker, so a full disk must not keep it from starting.
func (h *Host) markForUpstream(v *podvolumes.Volume) {
	ready := h.layout.WrapperReady(v.PodUID, v.ID)
	if exists(ready) {
		return
	}
	if err := writeMarker(ready, ""); err != nil {
		h.log.Debug("cannot write the upstream kubelet's marker of a volume", "podUID", v.PodUID, "volume", v.Name, "err", err)
	}
}

// makeNested creates the mount points for volumes nested in this one.
func makeNested(dir string, nested []string) error {
	if len(nested) == 0 {
		return nil
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	var errs []error
	for _, name := range nested {
		if _, err := root.Stat(name); err == nil {
			continue // the path may be one of the volume's files, on which a subPath is mounted
		}
		errs = append(errs, root.MkdirAll(name, 0o755))
	}
	errs = append(errs, root.Close())
	return errors.Join(errs...)
}
