package backup

import (
	"cmp"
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

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// Names inside a backup, relative to the root directory.
const (
	backupStore     = "store.db" // a snapshot; on disk the store is an etcd data directory
	backupInstance  = instance.IdentityFile
	backupManifests = "manifests"

	gitDir = ".git"
)

// A state is what every backup of a node contains. The content of its files is never in memory.
type state struct {
	index   Index
	objects claimdata.Objects
	// hostPaths are the paths of the host that pods write to without a claim.
	hostPaths []hostvolume.Volume
	// volumesOfPods has the volumes of each pod that has several.
	volumesOfPods [][]string

	store       string // the path of a copy of the store
	storeDigest string
	files       []stateFile // all files besides the store
}

// A stateFile is a file of the node that belongs to its state. It may change at any time.
type stateFile struct {
	// name is the file's name in the backup, and path is its location on the host.
	name string
	path string
}

// stateOptions say which files are not part of a state.
type stateOptions struct {
	omitGit bool
	// backups are the paths of backup files, which would otherwise contain each other.
	backups []string
}

// readState lists the node's files. It also checks and summarizes the copy of the store, whose path is
// store.
func readState(in *instance.Instance, gate *claimdata.Gate, store string, options stateOptions) (*state, error) {
	config, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return nil, err
	}
	contents, err := readStore(store)
	if err != nil {
		return nil, err
	}
	mounts, err := gate.Mounts()
	if err != nil {
		return nil, err
	}

	manifests := cmp.Or(config.ManifestDir, in.ManifestDir())
	s := &state{
		objects:       objectsOf(contents),
		hostPaths:     contents.HostPaths,
		volumesOfPods: contents.VolumesOfPods,
		store:         store,
		storeDigest:   contents.Digest,
		index: Index{
			Created:        time.Now().UTC().Truncate(time.Second),
			Holdfast:       version.Version,
			StoreFormat:    etcdstore.Format,
			Node:           config.NodeName,
			ID:             in.ID,
			RootDir:        in.Root,
			ManifestDir:    manifests,
			StoreUID:       contents.UID,
			StoreRestored:  contents.Restored,
			Objects:        contents.Objects,
			EncryptionKeys: contents.EncryptionKeys,
			Mounts:         mounts,
		},
	}

	for _, dir := range instance.BackedUpDirs() {
		if err := s.addDir(in.Path(dir), dir, options); err != nil {
			return nil, err
		}
	}
	if err := s.addDir(manifests, backupManifests, options); err != nil {
		return nil, err
	}
	if _, err := os.Stat(manifests); errors.Is(err, fs.ErrNotExist) && manifests != in.ManifestDir() {
		s.omit(manifests, "the manifest directory does not exist")
	}
	s.files = append(s.files, stateFile{name: backupInstance, path: in.Path(backupInstance)})
	return s, nil
}

func (s *state) omit(path, reason string) {
	s.index.Omitted = append(s.index.Omitted, claimdata.Omission{Path: path, Reason: reason})
}

// omitHostPaths names the pods' own hostPath volumes as omitted from a file that has all data of those volumes.
func (s *state) omitHostPaths(volumes []*claimdata.Volume) {
	var targets []coverage.Target
	for _, v := range volumes {
		targets = append(targets, coverage.Target{Volume: v})
	}
	node := coverage.Node{HostVolumes: s.hostPaths, RootDir: s.index.RootDir, Host: claimdata.Host{}}
	for _, gap := range node.Gaps(targets) {
		s.index.Omitted = append(s.index.Omitted, gap.Omission(false))
	}
}

// addDir lists the files under dir, with the prefix name. It follows symlinks to files, as the
// directory's consumers do.
func (s *state) addDir(dir, name string, options stateOptions) error {
	dir = instance.RealPath(dir) // the walk would not follow a link
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if options.omitGit && d.Name() == gitDir {
			s.omit(path, "snapshots omit git's own files, and a restore leaves them in place")
			if d.IsDir() {
				return fs.SkipDir
			}
			return nil
		}

		isLink := d.Type() == fs.ModeSymlink
		info, err := os.Stat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist) && isLink:
			s.omit(path, "it is a dangling symlink")
		case errors.Is(err, fs.ErrNotExist):
			// The entry was the temporary file of a concurrent write.
		case err != nil:
			return err
		case info.IsDir() && isLink:
			s.omit(path, "it is a symlink to a directory")
		case info.IsDir(), strings.HasPrefix(d.Name(), tempPrefix):
			// A backup contains neither entries for directories nor its own temporary files.
		case !info.Mode().IsRegular():
			s.omit(path, "it is not a regular file")
		case slices.Contains(options.backups, path):
			s.omit(path, "it is a backup")
		default:
			below, err := filepath.Rel(dir, path)
			if err != nil {
				return err
			}
			s.files = append(s.files, stateFile{name: filepath.ToSlash(filepath.Join(name, below)), path: path})
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read %s: %w", dir, err)
	}
	return nil
}

// copyFiles writes the content of s.files to w, one after the other, and returns their entries.
// It leaves out the files that were removed since they were listed.
func (s *state) copyFiles(w io.Writer) ([]Entry, error) {
	var entries []Entry
	for _, file := range s.files {
		e, err := copyFile(w, file)
		if errors.Is(err, fs.ErrNotExist) && file.name != backupInstance {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("copy %s: %w", file.path, err)
		}
		entries = append(entries, e)
	}
	return entries, nil
}

func copyFile(w io.Writer, file stateFile) (Entry, error) {
	f, err := os.Open(file.path)
	if err != nil {
		return Entry{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return Entry{}, err
	}
	hash := sha256.New()
	size, err := io.Copy(io.MultiWriter(w, hash), f)
	return Entry{Name: file.name, Mode: info.Mode().Perm(), Size: size, SHA256: hex.EncodeToString(hash.Sum(nil))}, err
}

// digest combines the digest of the store with the entries of the other files. It omits git's own
// files, which change with every fetch.
func (s *state) digest(entries []Entry) string {
	hash := sha256.New()
	fmt.Fprintln(hash, s.storeDigest)
	for _, e := range entries {
		if !strings.Contains(e.Name, "/"+gitDir+"/") {
			fmt.Fprintf(hash, "%q %v %s\n", e.Name, e.Mode, e.SHA256)
		}
	}
	return hex.EncodeToString(hash.Sum(nil))
}

// withContent completes the index, and runs use with a reader of the content of all its files. The
// checksums come first in a backup, and the node may change a file at any time, so the content is
// first copied to a temporary file in dir.
func (s *state) withContent(dir string, reserved reserve, use func(content io.Reader) error) (err error) {
	storeEntry, err := copyFile(io.Discard, stateFile{name: backupStore, path: s.store})
	if err != nil {
		return fmt.Errorf("read the copy of the store: %w", err)
	}
	store, err := os.Open(s.store)
	if err != nil {
		return err
	}
	defer store.Close()

	spool, err := newTempFile(dir, reserved)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, spool.remove()) }()
	entries, err := s.copyFiles(spool.writer())
	if err != nil {
		return err
	}
	if _, err := spool.Seek(0, io.SeekStart); err != nil {
		return err
	}

	s.index.Files = append([]Entry{storeEntry}, entries...)
	s.index.Digest = s.digest(entries)
	return use(io.MultiReader(store, spool))
}
