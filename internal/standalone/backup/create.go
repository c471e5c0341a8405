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
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/storefile"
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

// backupDirs are archived verbatim because they cannot be reproduced. Images, containers and
// logs are not backed up.
var backupDirs = []string{"pki", "state", filepath.Join("containerd", "certs.d"), filepath.Join("kubelet", "seccomp")}

// CreateConfig says which node to back up, and where.
type CreateConfig struct {
	Instance *instance.Instance
	File     string
	Volumes  bool // include the data of claims
	Progress claimdata.Progress
}

// Created is the result of Create.
type Created struct {
	KeyFile string   // needed to restore it; "" if it is not encrypted
	Skipped []string // what backups do not cover, and why
	Missing []error  // the claims whose data should be in the backup and cannot be read
}

// Create writes a backup of the node, whether or not it is running. An existing file is replaced
// only once the backup is complete. A claim that is known to be unreadable beforehand is left out,
// so that one lost disk does not prevent the backup of all others.
func Create(ctx context.Context, c CreateConfig) (done Created, err error) {
	err = withNode(c.Instance, c.Progress, func(a access) error {
		c.Progress.Step("copying the store")
		return a.withStoreCopy(ctx, filepath.Dir(c.File), func(store string) (err error) {
			done, err = c.write(ctx, a, store)
			return err
		})
	})
	return done, err
}

func (c CreateConfig) write(ctx context.Context, a access, store string) (done Created, _ error) {
	c.Progress.Step("reading manifests, certificates and settings")
	s, err := readState(c.Instance, store)
	if err != nil {
		return done, err
	}
	encryption, err := keyring.ReadSettings(c.Instance.Path("state"))
	if err != nil {
		return done, err
	}
	done.KeyFile = encryption.KeyFile
	if !c.Volumes {
		c.Progress.Step("writing " + c.File)
		done.Skipped = s.notes
		for _, data := range s.config.DataNotes(c.Instance) {
			done.Skipped = append(done.Skipped, data+" (--volumes includes it)")
		}
		return done, writeSealed(c.Instance, c.File, 0, func(w io.Writer) error { return writeArchive(w, s.index, s.files) })
	}
	if err := a.checkPods(ctx); err != nil {
		return done, err
	}
	c.Progress.Step("measuring the claims")
	volumes, notes := claimdata.List(s.contents.Claims, s.contents.Volumes)
	for _, v := range volumes {
		if err := a.Survey(ctx, v); err != nil {
			done.Missing = append(done.Missing, fmt.Errorf("claim %s: %w", v.Claim, err))
		} else {
			s.index.Volumes = append(s.index.Volumes, v)
		}
	}
	if ctx.Err() != nil {
		return done, context.Cause(ctx)
	}
	done.Skipped = slices.Concat(s.notes, notes, a.Unbound(volumes, s.contents.Volumes))
	c.Progress.Step("writing " + c.File)
	reserve := reserveFor(filepath.Dir(c.File), c.Instance.Root)
	return done, writeSealed(c.Instance, c.File, reserve, func(w io.Writer) error { return writeWithVolumes(ctx, w, s, a.Node) })
}

// A state is what every backup of a node holds.
type state struct {
	index    Index
	files    []File
	notes    []string // what was skipped, and why
	config   nodeconfig.Config
	contents storefile.Contents
}

// readState reads the node's files, and checks the copy of its store in the file store.
func readState(in *instance.Instance, store string) (*state, error) {
	config, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return nil, err
	}
	contents, err := readStore(store)
	if err != nil {
		return nil, err
	}
	s := &state{config: config, contents: contents, files: []File{{Name: backupStore, Mode: 0o600, Path: store}}}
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
