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
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/linux/fileperm"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// A State is what every backup of a node contains. The content of its files is never in memory.
type State struct {
	Index   archive.Index
	Objects claimdata.Objects
	// Host has the paths of the host that pods use without a claim.
	Host coverage.HostUsage
	// Coverage says which volumes a backup covers. The state has none of their files, apart from manifests.
	Coverage coverage.Coverage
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

	size int64 // when it was listed
}

// UsedFiles returns the paths that the node uses of a manifest directory, as manifestdir.Used does. A backup calls it only
// if the directory has a volume, a symlink to a directory, or too much data.
type UsedFiles func(manifestDir string) ([]string, error)

// Options say which files are part of a state.
type Options struct {
	UsedFiles UsedFiles
	// HasBackup is [coverage.Host.HasBackup]. It may be nil.
	HasBackup func(dir string) bool
	OmitGit   bool
	// Backups are the paths of backup files, which would otherwise contain each other.
	Backups []string
}

// Read lists the node's files. It also checks and summarizes the copy of the store, whose path is
// store.
func Read(ctx context.Context, node nodeaccess.Access, store string, options Options) (*State, error) {
	in, config := node.Node, node.Settings
	contents, err := nodeaccess.ReadStore(store, config.Security.PodSecurity)
	if err != nil {
		return nil, err
	}
	host, err := node.BackupUsage(ctx, contents.Host)
	if err != nil {
		return nil, err
	}
	mounts, err := node.Gate.Disks.Volumes()
	if err != nil {
		return nil, err
	}

	manifests := cmp.Or(config.ManifestDir, in.ManifestDir())
	s := &State{
		Objects:       nodeaccess.ObjectsOf(contents),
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

	s.Coverage = node.CoverageOf(s.Objects, host, options.HasBackup)
	s.Index.Directories = createdDirectories(host, s.Objects, node.Gate.Host())

	for _, dir := range instance.BackedUpDirs() {
		if err := s.addNodeFiles(in.Path(dir), dir, options); err != nil {
			return nil, err
		}
	}
	if err := s.addManifests(manifests, archive.ManifestsName, options); err != nil {
		return nil, err
	}
	if _, err := os.Stat(manifests); errors.Is(err, fs.ErrNotExist) && manifests != in.ManifestDir() {
		s.Omit(manifests, noManifestDir)
	}
	s.Files = append(s.Files, File{Name: archive.InstanceName, Path: in.Path(archive.InstanceName)})
	return s, nil
}

// noManifestDir is the reason of an omission, in the backups of all releases.
const noManifestDir = "the manifest directory does not exist"

// LacksManifestDir reports whether a backup was made while the manifest directory was missing, as on a disk that is not
// mounted. Such a backup says nothing about the manifests.
func LacksManifestDir(index archive.Index) bool {
	return slices.ContainsFunc(index.Omitted, func(o claimdata.Omission) bool { return o.Reason == noManifestDir })
}

// createdDirectories returns [archive.Index.Directories]. It omits what it cannot read.
func createdDirectories(usage coverage.HostUsage, objects claimdata.Objects, host claimdata.Host) (dirs []archive.Permission) {
	paths := sets.New[string]()
	for _, v := range usage.Volumes {
		for _, relative := range v.CreatedPaths() {
			paths.Insert(filepath.Join(v.Path, relative))
		}
	}
	for _, pv := range objects.Volumes {
		if pv.Spec.ClaimRef != nil && hostvolume.IsCreated(pv.Spec.HostPath) {
			paths.Insert(filepath.Clean(pv.Spec.HostPath.Path))
		}
	}
	mounts := host.Mounts()
	for _, path := range sets.List(paths) {
		if !pathclass.Of(path).IsData() || mounttable.MayHang(mounts.At(mounts.Resolve(path))) {
			continue
		}
		info, err := os.Stat(path)
		if err != nil || !info.IsDir() {
			continue
		}
		if p, err := fileperm.Read(path, info); err == nil {
			dirs = append(dirs, archive.Permission{Name: archive.ExactName(path), Permissions: p})
		}
	}
	return dirs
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

// Digest combines the digest of the store with the entries of the other files, their permissions, the
// empty directories and the symlinks. It omits git's own files, which change with every fetch.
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
	for _, link := range s.Index.Links {
		fmt.Fprintf(hash, "%q %q\n", link.Name, link.Target)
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

// OmitVolumes names the data of all claims and host directories as omitted, by the operator's choice.
func (s *State) OmitVolumes(reason string) {
	for _, t := range s.Coverage.Targets {
		switch {
		case coverage.IsClaim(t.Claim):
			s.Index.Omitted = append(s.Index.Omitted, claimdata.Omission{Claim: t.Claim, Reason: reason})
		case !t.IsExcluded() && !slices.ContainsFunc(s.Files, func(f File) bool { return f.Path == s.Coverage.Places.Real(t.Path) }):
			// A single file next to the manifests is among their files, so that it returns on a new host.
			s.Omit(t.Path, reason)
		}
	}
	for _, o := range s.Coverage.Omitted {
		o.Missing = false
		s.Index.Omitted = append(s.Index.Omitted, o)
	}
	for _, gap := range s.Coverage.Gaps {
		s.Omit(gap.Path, gap.Reason)
	}
}
