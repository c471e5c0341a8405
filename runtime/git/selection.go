package main

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/filemode"
	"github.com/go-git/go-git/v5/plumbing/object"
	"github.com/go-git/go-git/v5/plumbing/storer"
	"go.yaml.in/yaml/v3"
)

const (
	// ignoreFile applies to the directories below it, so it is needed on the way to a path too.
	ignoreFile = ".holdfastignore"
	// maxLinks is the kernel's limit on the symlinks in one path.
	maxLinks = 40
)

// A selection is the part of a commit that a node reads: its paths, the targets of their symlinks, the bases
// of their kustomizations, the files of their HelmCharts, and the dependencies of their charts. Only that part
// counts towards the limits.
type selection struct {
	objects  storer.EncodedObjectStorer
	maxBytes int64

	entries  map[string]object.TreeEntry // by path; "." is the top directory
	expanded map[string]bool             // the entries whose content has been selected
	missing  map[plumbing.Hash]bool      // the files that have not been downloaded
	bytes    int64
}

// selectPaths returns the entries of a tree that the paths need. It calls download for the files that objects
// lacks, and again for each level of files that those refer to.
func selectPaths(objects storer.EncodedObjectStorer, tree plumbing.Hash, paths []string, maxBytes int64, download func([]plumbing.Hash) error) (map[string]object.TreeEntry, error) {
	for {
		s := selection{
			objects: objects, maxBytes: maxBytes, expanded: map[string]bool{}, missing: map[plumbing.Hash]bool{},
			entries: map[string]object.TreeEntry{".": {Mode: filemode.Dir, Hash: tree}},
		}
		for _, name := range paths {
			if err := s.follow(".", name, 0); err != nil {
				return nil, err
			}
		}
		if len(s.missing) == 0 {
			delete(s.entries, ".")
			return s.entries, nil
		}

		if err := download(slices.Collect(maps.Keys(s.missing))); err != nil {
			return nil, err
		}
		for hash := range s.missing {
			if err := objects.HasEncodedObject(hash); err != nil {
				return nil, fmt.Errorf("download the file %s: %w", hash, err)
			}
		}
	}
}

// follow selects what a path that begins at dir leads to, and the entries on the way. A path that leads
// nowhere is no error: the node reports it.
func (s *selection) follow(dir, target string, links int) error {
	if path.IsAbs(target) || links > maxLinks {
		return nil
	}
	elements := strings.Split(target, "/")
	for i, element := range elements {
		next := path.Join(dir, element)
		if err := s.lookUp(dir, element); err != nil {
			return err
		}
		entry, ok := s.entries[next]
		if !ok {
			return nil
		}
		if entry.Mode == filemode.Symlink {
			link, err := s.read(entry)
			if err != nil || len(link) == 0 {
				return err
			}
			return s.follow(dir, string(link)+"/"+strings.Join(elements[i+1:], "/"), links+1)
		}
		dir = next
	}
	return s.expand(dir)
}

// lookUp selects one entry of a directory without its content, and the directory's ignore file.
func (s *selection) lookUp(dir, name string) error {
	entries, err := s.list(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if entry.Name != name && entry.Name != ignoreFile {
			continue
		}
		if err := s.add(dir, entry); err != nil {
			return err
		}
	}
	return s.expand(path.Join(dir, ignoreFile))
}

// expand selects the content of a selected entry, and all that it refers to.
func (s *selection) expand(name string) error {
	entry, ok := s.entries[name]
	if !ok || s.expanded[name] {
		return nil
	}
	s.expanded[name] = true

	switch {
	case entry.Mode == filemode.Dir:
		return s.expandDir(name)
	case entry.Mode == filemode.Symlink:
		return s.follow(path.Dir(name), entry.Name, 0)
	case slices.Contains([]string{"kustomization.yaml", "kustomization.yml", "Kustomization"}, entry.Name):
		return s.expandKustomization(name)
	case entry.Name == "Chart.yaml", entry.Name == "requirements.yaml":
		return s.expandChart(name)
	case slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(path.Ext(name))):
		return s.expandManifest(name)
	default:
		return nil
	}
}

func (s *selection) expandDir(dir string) error {
	entries, err := s.list(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if err := s.add(dir, entry); err != nil {
			return err
		}
		if err := s.expand(path.Join(dir, entry.Name)); err != nil {
			return err
		}
	}
	return nil
}

// expandKustomization selects a kustomization's directory and the directories that it names. Kustomize reads
// no other files.
func (s *selection) expandKustomization(name string) error {
	text, err := s.read(s.entries[name])
	if err != nil {
		return err
	}
	var fields map[string]any
	_ = yaml.Unmarshal(text, &fields) // the node reports the error

	dir := path.Dir(name)
	for field, value := range fields {
		if !slices.Contains([]string{"resources", "bases", "components", "generators", "transformers", "validators"}, strings.ToLower(field)) {
			continue
		}
		targets, _ := value.([]any)
		for _, target := range targets {
			if err := s.follow(dir, path.Clean(fmt.Sprint(target)), 0); err != nil {
				return err
			}
		}
	}
	return s.expand(dir)
}

// A document has the fields of a HelmChart, or of a list, that lead to other files.
type document struct {
	Items []document
	Spec  struct {
		Chart       string
		ValuesFiles []string `yaml:"valuesFiles"`
	}
}

func (d document) paths() []string {
	paths := d.Spec.ValuesFiles
	if strings.HasPrefix(d.Spec.Chart, ".") {
		paths = append(paths, d.Spec.Chart)
	}
	for _, item := range d.Items {
		paths = append(paths, item.paths()...)
	}
	return paths
}

// expandManifest selects the charts and values files that the HelmCharts in a file name.
func (s *selection) expandManifest(name string) error {
	text, err := s.read(s.entries[name])
	if err != nil || !bytes.Contains(text, []byte("helm.cattle.io")) {
		return err
	}
	// The documents are decoded one by one, because the node applies the valid ones of an invalid file.
	for part := range bytes.SplitSeq(text, []byte("\n---")) {
		var d document
		_ = yaml.Unmarshal(part, &d) // the node reports the error
		for _, target := range d.paths() {
			if err := s.follow(path.Dir(name), path.Clean(target), 0); err != nil {
				return err
			}
		}
	}
	return nil
}

// expandChart selects the directories that a chart's file names as its dependencies.
func (s *selection) expandChart(name string) error {
	text, err := s.read(s.entries[name])
	if err != nil {
		return err
	}
	var chart struct{ Dependencies []struct{ Repository string } }
	_ = yaml.Unmarshal(text, &chart) // the node reports the error

	for _, dependency := range chart.Dependencies {
		if target, isLocal := strings.CutPrefix(dependency.Repository, "file://"); isLocal {
			if err := s.follow(path.Dir(name), path.Clean(target), 0); err != nil {
				return err
			}
		}
	}
	return s.expandManifest(name) // outside a chart, the name means nothing
}

// add selects an entry. Each path counts, because any number of paths can share one object.
func (s *selection) add(dir string, entry object.TreeEntry) error {
	if !isValidName(entry.Name) {
		return rejectf("the commit has the invalid name %q in the directory %q", entry.Name, dir)
	}
	name := path.Join(dir, entry.Name)
	if other, ok := s.entries[name]; ok {
		if other != entry {
			return rejectf("the commit has the path %q twice", name)
		}
		return nil
	}
	if len(s.entries) > maxEntries {
		return rejectf("the node's paths have more than %d files and directories", maxEntries)
	}
	s.entries[name] = entry
	if entry.Mode == filemode.Dir || entry.Mode == filemode.Submodule {
		return nil
	}

	size, err := s.objects.EncodedObjectSize(entry.Hash)
	if err != nil {
		s.missing[entry.Hash] = true
	}
	s.bytes += size
	if s.bytes > s.maxBytes {
		return errTooLarge(s.maxBytes)
	}
	return nil
}

func isValidName(name string) bool {
	if name == "." || name == ".." || strings.EqualFold(name, ".git") {
		return false
	}
	return name != "" && !strings.Contains(name, "/")
}

// list returns the entries of a selected path, if it is a directory.
func (s *selection) list(dir string) ([]object.TreeEntry, error) {
	if s.entries[dir].Mode != filemode.Dir {
		return nil, nil
	}
	tree, err := object.GetTree(s.objects, s.entries[dir].Hash)
	if err != nil {
		return nil, rejectf("the directory %q of the commit is invalid: %v", dir, err)
	}
	return tree.Entries, nil
}

// read returns the content of a selected file, or nil if it has not been downloaded.
func (s *selection) read(entry object.TreeEntry) ([]byte, error) {
	if s.missing[entry.Hash] || entry.Mode == filemode.Submodule {
		return nil, nil
	}
	return readBlob(s.objects, entry.Hash)
}

func readBlob(objects storer.EncodedObjectStorer, hash plumbing.Hash) ([]byte, error) {
	blob, err := object.GetBlob(objects, hash)
	if err != nil {
		return nil, err
	}
	r, err := blob.Reader()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}
