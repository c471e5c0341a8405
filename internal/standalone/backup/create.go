package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/storefile"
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
	step("copying the store")
	store, err := newTempFile(filepath.Dir(file), 0)
	if err != nil {
		return nil, fmt.Errorf("copy the store: %w", err)
	}
	defer func() { err = errors.Join(err, store.remove()) }()
	if err := copyStore(ctx, in, store); err != nil {
		return nil, err
	}
	step("reading manifests, certificates and settings")
	s, err := readState(in, store.Name())
	if err != nil {
		return nil, err
	}
	step("writing " + file)
	return append(s.notes, s.config.DataNotes(in)...), Write(file, s.index, s.files)
}

// A state is what every backup of a node holds.
type state struct {
	index  Index
	files  []File
	notes  []string // what was skipped, and why
	config nodeconfig.Config
}

// readState reads the node's files, and checks the copy of its store in the file store.
func readState(in *instance.Instance, store string) (*state, error) {
	config, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return nil, err
	}
	if err := etcdstore.CheckSnapshot(store); err != nil {
		return nil, err
	}
	contents, err := storefile.Read(store)
	if err != nil {
		return nil, err
	}
	s := &state{config: config, files: []File{{Name: backupStore, Mode: 0o600, Path: store}}}
	manifests := cmp.Or(config.ManifestDir, in.ManifestDir())
	for _, dir := range backupDirs {
		if err := s.addDir(in.Path(dir), dir); err != nil {
			return nil, err
		}
	}
	if err := s.addDir(manifests, backupManifests); err != nil {
		return nil, err
	}
	identity, err := os.ReadFile(in.Path(backupInstance))
	if err != nil {
		return nil, err
	}
	s.files = append(s.files, File{Name: backupInstance, Mode: 0o644, Data: identity})
	s.index = Index{
		Created:        time.Now().UTC().Truncate(time.Second),
		Holdfast:       version.Version,
		StoreFormat:    etcdstore.Format,
		Node:           config.NodeName,
		ID:             in.ID,
		RootDir:        in.Root,
		ManifestDir:    manifests,
		StoreUID:       contents.UID,
		Objects:        contents.Objects,
		EncryptionKeys: contents.EncryptionKeys,
		Digest:         digest(contents.Digest, s.files),
	}
	return s, nil
}

// digest combines the digest of the store with the files that are in memory. It omits git's own
// files, which change with every fetch.
func digest(store string, files []File) string {
	hash := sha256.New()
	fmt.Fprintln(hash, store)
	for _, f := range files {
		if !strings.Contains(f.Name, "/.git/") {
			fmt.Fprintf(hash, "%q %v %x\n", f.Name, f.Mode, sha256.Sum256(f.Data))
		}
	}
	return hex.EncodeToString(hash.Sum(nil))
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
func (s *state) addDir(dir, name string) error {
	dir = instance.RealPath(dir) // the walk would not follow a link
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		info, err := os.Stat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist) && d.Type()&fs.ModeSymlink == 0:
			return nil // the temporary file of a concurrent write
		case errors.Is(err, fs.ErrNotExist):
			s.notes = append(s.notes, path+" is a dangling symlink")
			return nil
		case err != nil:
			return err
		case info.IsDir() && d.Type()&fs.ModeSymlink != 0:
			s.notes = append(s.notes, path+" is a symlink to a directory")
			return nil
		case info.IsDir():
			return nil
		case !info.Mode().IsRegular():
			s.notes = append(s.notes, path+" is not a regular file")
			return nil
		}
		below, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		data, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		s.files = append(s.files, File{Name: filepath.ToSlash(filepath.Join(name, below)), Mode: info.Mode(), Data: append([]byte{}, data...)})
		return nil
	})
	if err != nil {
		return fmt.Errorf("read %s: %w", dir, err)
	}
	return nil
}
