// Package nodestate collects what every backup of a node contains: a copy of its store, its manifests, its
// certificates and its settings. It changes no file of the node.
package nodestate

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
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// A State is what every backup of a node contains. The content of its files is never in memory.
type State struct {
	Index   archive.Index
	Objects claimdata.Objects
	// Host has the paths of the host that pods use without a claim.
	Host coverage.HostUsage
	// VolumesOfPods has the volumes of each pod that has several.
	VolumesOfPods [][]string

	// Files are all files besides the store.
	Files []File

	store       string // the path of a copy of the store
	storeDigest string
}

// A File is a file of the node that belongs to its state. It may change at any time.
type File struct {
	// Name is the file's name in the backup, and Path is its location on the host.
	Name string
	Path string
}

// UsedFiles returns the paths that the node uses of a manifest directory, as manifestdir.Used does. It is called only
// if the directory has a volume, or a symlink to a directory.
type UsedFiles func(manifestDir string) ([]string, error)

// Options say which files are part of a state.
type Options struct {
	UsedFiles UsedFiles
	// HostUsage adds what the store does not say about the host, such as the volumes of stopped applications.
	HostUsage func(ctx context.Context, inStore coverage.HostUsage) (coverage.HostUsage, error)
	OmitGit   bool
	// Backups are the paths of backup files, which would otherwise contain each other.
	Backups []string
}

// Read lists the node's files. It also checks and summarizes the copy of the store, whose path is
// store.
func Read(ctx context.Context, in *instance.Instance, gate *claimdata.Gate, store string, options Options) (*State, error) {
	config, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return nil, err
	}
	contents, err := ReadStore(store, config.Security.PodSecurity)
	if err != nil {
		return nil, err
	}
	host, err := options.HostUsage(ctx, contents.Host)
	if err != nil {
		return nil, err
	}
	mounts, err := gate.Disks.Volumes()
	if err != nil {
		return nil, err
	}

	manifests := cmp.Or(config.ManifestDir, in.ManifestDir())
	s := &State{
		Objects:       ObjectsOf(contents),
		Host:          host,
		VolumesOfPods: contents.VolumesOfPods,
		store:         store,
		storeDigest:   contents.Digest,
		Index: archive.Index{
			Created:        time.Now().UTC().Truncate(time.Second),
			Holdfast:       version.Version,
			StoreFormat:    etcdstore.Format,
			Node:           config.NodeName,
			ID:             in.ID,
			RootDir:        in.Root,
			ManifestDir:    manifests,
			Writable:       host.Writable,
			StoreUID:       contents.UID,
			StoreRestored:  contents.Restored,
			Objects:        contents.Objects,
			EncryptionKeys: contents.EncryptionKeys,
			Mounts:         mounts,
		},
	}

	l, err := newLister(s, options, manifests)
	if err != nil {
		return nil, err
	}
	for _, dir := range instance.BackedUpDirs() {
		if err := l.addTree(in.Path(dir), dir); err != nil {
			return nil, err
		}
	}
	if err := l.addTree(manifests, archive.ManifestsName); err != nil {
		return nil, err
	}
	if _, err := os.Stat(manifests); errors.Is(err, fs.ErrNotExist) && manifests != in.ManifestDir() {
		s.Omit(manifests, "the manifest directory does not exist")
	}
	s.Files = append(s.Files, File{Name: archive.InstanceName, Path: in.Path(archive.InstanceName)})
	return s, nil
}

// Omit records that the backup lacks a path.
func (s *State) Omit(path, reason string) {
	s.Index.Omitted = append(s.Index.Omitted, claimdata.Omission{Path: path, Reason: reason})
}

// CopyFiles writes the content of s.files to w, one after the other, and returns their entries.
// It leaves out the files that were removed since they were listed.
func (s *State) CopyFiles(w io.Writer) ([]archive.Entry, error) {
	var entries []archive.Entry
	for _, file := range s.Files {
		e, err := copyFile(w, file)
		if errors.Is(err, fs.ErrNotExist) && file.Name != archive.InstanceName {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("copy %s: %w", file.Path, err)
		}
		entries = append(entries, e)
	}
	return entries, nil
}

func copyFile(w io.Writer, file File) (archive.Entry, error) {
	f, err := os.Open(file.Path)
	if err != nil {
		return archive.Entry{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return archive.Entry{}, err
	}
	hash := sha256.New()
	size, err := io.Copy(io.MultiWriter(w, hash), f)
	return archive.Entry{Name: file.Name, Mode: info.Mode().Perm(), Size: size, SHA256: hex.EncodeToString(hash.Sum(nil))}, err
}

// Digest combines the digest of the store with the entries of the other files, their permissions and
// the empty directories. It omits git's own files, which change with every fetch.
func (s *State) Digest(entries []archive.Entry) string {
	hash := sha256.New()
	fmt.Fprintln(hash, s.storeDigest)
	for _, e := range entries {
		if !isOfGit(e.Name) {
			fmt.Fprintf(hash, "%q %v %s\n", e.Name, e.Mode, e.SHA256)
		}
	}
	for _, p := range s.Index.Permissions {
		if !isOfGit(string(p.Name)) {
			fmt.Fprintf(hash, "%q %v\n", p.Name, p.Permissions)
		}
	}
	for _, name := range s.Index.EmptyDirs {
		if !isOfGit(string(name)) {
			fmt.Fprintf(hash, "%q\n", name)
		}
	}
	return hex.EncodeToString(hash.Sum(nil))
}

func isOfGit(name string) bool { return strings.Contains(name, "/"+archive.GitDir+"/") }

// WithContent completes the index, and runs use with a reader of the content of all its files. The
// checksums come first in a backup, and the node may change a file at any time, so the content is
// first copied to a temporary file in dir.
func (s *State) WithContent(dir string, reserved tempfile.Reserve, use func(content io.Reader) error) (err error) {
	storeEntry, err := copyFile(io.Discard, File{Name: archive.StoreName, Path: s.store})
	if err != nil {
		return fmt.Errorf("read the copy of the store: %w", err)
	}
	store, err := os.Open(s.store)
	if err != nil {
		return err
	}
	defer store.Close()

	spool, err := tempfile.New(dir, reserved)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, spool.Remove()) }()
	entries, err := s.CopyFiles(spool.Writer())
	if err != nil {
		return err
	}
	if _, err := spool.Seek(0, io.SeekStart); err != nil {
		return err
	}

	s.Index.Files = append([]archive.Entry{storeEntry}, entries...)
	s.Index.Digest = s.Digest(entries)
	return use(io.MultiReader(store, spool))
}

// OmitVolumes names the data of all claims and host directories as omitted, by the operator's choice. It touches no volume.
func (s *State) OmitVolumes(reason string) {
	volumes, others := s.Objects.List()
	for _, v := range volumes {
		s.Index.Omitted = append(s.Index.Omitted, claimdata.Omission{Claim: v.Claim, Reason: reason})
	}
	for _, o := range others {
		o.Missing = false
		s.Index.Omitted = append(s.Index.Omitted, o)
	}
	for _, path := range s.Host.DataPaths(s.Index.RootDir) {
		s.Omit(path, reason)
	}
}
