package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// Names inside a backup, relative to the root directory.
const (
	backupStore     = "store.db" // a snapshot; on disk the store is an etcd data directory
	backupInstance  = "instance.json"
	backupManifests = "manifests"
)

// backupDirs are archived verbatim because they cannot be reproduced. Images, containers, volumes
// and logs are not backed up.
var backupDirs = []string{"pki", "state", filepath.Join("containerd", "certs.d"), filepath.Join("kubelet", "seccomp")}

// Create writes a backup of the node to file, whether or not the node is running. The notes say
// what was skipped, and why.
func Create(ctx context.Context, in *instance.Instance, file string, step func(string)) (notes []string, err error) {
	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return nil, err
	}
	step("copying the store")
	snapshot, err := os.CreateTemp(filepath.Dir(file), ".tmp-store-*") // mode 0600
	if err != nil {
		return nil, fmt.Errorf("copy the store: %w", err)
	}
	defer func() { err = errors.Join(err, os.Remove(snapshot.Name())) }()
	if err := errors.Join(copyStore(ctx, in, snapshot), snapshot.Close()); err != nil {
		return nil, err
	}
	if err := etcdstore.CheckSnapshot(snapshot.Name()); err != nil {
		return nil, err
	}
	step("reading manifests, certificates and settings")
	files := []File{{Name: backupStore, Mode: 0o600, Path: snapshot.Name()}}
	manifests := last.ManifestDir
	if manifests == "" {
		manifests = in.ManifestDir()
	}
	for _, dir := range backupDirs {
		if files, notes, err = addDir(files, notes, in.Path(dir), dir); err != nil {
			return nil, err
		}
	}
	if files, notes, err = addDir(files, notes, manifests, backupManifests); err != nil {
		return nil, err
	}
	identity, err := os.ReadFile(in.Path(backupInstance))
	if err != nil {
		return nil, err
	}
	files = append(files, File{Name: backupInstance, Mode: 0o644, Data: identity})
	notes = append(notes, last.DataNotes(in)...)
	step("writing " + file)
	return notes, Write(file, Index{
		Created: time.Now().UTC().Truncate(time.Second), Holdfast: version.Version, StoreFormat: etcdstore.Format,
		Node: last.NodeName, ID: in.ID, RootDir: in.Root, ManifestDir: manifests,
	}, files)
}

// copyStore writes a snapshot of the store to w. It requests one from the running node, and opens
// the store itself if the node is down.
func copyStore(ctx context.Context, in *instance.Instance, w io.Writer) error {
	err := control.NewClient(in.ControlSocket()).Store(ctx, w)
	if !errors.Is(err, control.ErrNotRunning) {
		return err
	}
	release, err := in.Lock()
	if err != nil {
		return err
	}
	err = Finish(in.Root)
	if err == nil {
		err = etcdstore.SnapshotDir(ctx, in.Path("etcd"), slog.New(slog.DiscardHandler), w)
	}
	return errors.Join(err, release())
}

// addDir appends the files under dir, with the prefix name. It follows symlinks to files, as the
// directory's consumers do.
func addDir(files []File, notes []string, dir, name string) ([]File, []string, error) {
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if path == dir && errors.Is(err, fs.ErrNotExist) {
			return fs.SkipAll
		}
		if err != nil {
			return err
		}
		info, err := os.Stat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			notes = append(notes, path+" is a dangling symlink")
			return nil
		case err != nil:
			return err
		case info.IsDir() && d.Type()&fs.ModeSymlink != 0:
			notes = append(notes, path+" is a symlink to a directory")
			return nil
		case info.IsDir():
			return nil
		case !info.Mode().IsRegular():
			notes = append(notes, path+" is not a regular file")
			return nil
		}
		below, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		files = append(files, File{Name: filepath.ToSlash(filepath.Join(name, below)), Mode: info.Mode(), Data: append([]byte{}, data...)})
		return nil
	})
	if err != nil {
		return nil, nil, fmt.Errorf("read %s: %w", dir, err)
	}
	return files, notes, nil
}
