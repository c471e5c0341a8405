package inspect

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/gitrepo"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// A proposal is the manifests that a DiffConfig selects.
type proposal struct {
	// set has the documents that were read, and after has all that the node would then have.
	set, after manifestdir.Set
	// isWhole is set if set replaces all documents. Otherwise place is the subdirectory that it replaces, if any.
	isWhole bool
	place   string
	// rejected are the causes for which the node would reject a work tree.
	rejected []manifest.Problem
}

// onNode returns the documents that were read, with the node's names for their files. Those names decide which
// application a document belongs to.
func (p proposal) onNode() []manifest.Document {
	docs := slices.Clone(p.set.Documents)
	for i, d := range docs {
		if placed, found := rollout.Find(p.after.Documents, d.Key); found {
			docs[i].File = placed.File
		}
	}
	return docs
}

// asGiven returns problems of [proposal.onNode] with the file names that the command was given.
func (p proposal) asGiven(problems []manifest.Problem) []manifest.Problem {
	problems = slices.Clone(problems)
	for i, problem := range problems {
		for _, d := range p.set.Documents {
			if rollout.ObjectOf(d.Key) == problem.Object {
				problems[i].File = d.File
			}
		}
	}
	return problems
}

// readProposal reads the manifests that c selects. before has the node's active documents.
func readProposal(in *instance.Instance, settings nodeconfig.Config, c DiffConfig, cfg manifestdir.ReadConfig, before manifestdir.Set) (proposal, error) {
	l := layout{manifestDir: cmp.Or(settings.ManifestDir, in.ManifestDir()), active: before.Documents, roots: before.Roots}
	if len(c.Paths) == 0 {
		return readWhole(in, settings, l.manifestDir, c.WorkTree, cfg, before)
	}
	isDir, err := isSingleDir(c.Paths)
	switch {
	case err != nil:
		return proposal{}, err
	case c.Whole && !isDir:
		return proposal{}, errors.New("--whole needs a directory")
	case c.Whole:
		return readWhole(in, settings, c.Paths[0], "", cfg, before)
	}

	ofPaths := cfg
	ofPaths.Paths = c.Paths
	set, _, err := manifestdir.Read(ofPaths)
	if err != nil || !isDir {
		return proposal{set: set, after: l.withFiles(set)}, err
	}
	dir := c.Paths[0]
	place := l.placeOf(dir, set.Documents)
	if place == "" {
		return readWhole(in, settings, dir, "", cfg, before)
	}

	// With the active documents, an invalid file retains its objects, as on the node.
	ofPaths.Active = renamed(manifestdir.Set{Documents: inside(before.Documents, place)}, place, dir).Documents
	set, _, err = manifestdir.Read(ofPaths)
	set = renamed(set, dir, place)
	return proposal{set: set, after: withDirectory(before, set, place), place: place}, err
}

// readWhole reads a directory as the node reads its manifest directory, together with the repository.
func readWhole(in *instance.Instance, settings nodeconfig.Config, dir, workTree string, cfg manifestdir.ReadConfig, before manifestdir.Set) (proposal, error) {
	cfg.Dir = dir
	cfg.Active = before.Documents
	cfg.StateFile = in.ManifestState()
	revision, rejected, err := desiredRevision(in, settings, workTree, cfg)
	if err != nil {
		return proposal{}, err
	}
	cfg.Revision = revision
	set, _, err := manifestdir.Read(cfg)
	return proposal{set: set, after: set, isWhole: true, rejected: rejected}, err
}

// desiredRevision returns the revision of a work tree, or the stored revision if workTree is empty. For a work
// tree that the node would reject, it returns the stored revision and the causes.
func desiredRevision(in *instance.Instance, settings nodeconfig.Config, workTree string, cfg manifestdir.ReadConfig) (manifestdir.Revision, []manifest.Problem, error) {
	saved, _ := gitrepo.Saved(in.RepositoryState(), cfg.Parser, settings.ManifestRepository, settings.NodeName)
	if workTree == "" {
		return saved.Revision, nil, nil
	}
	if !settings.ManifestRepository.IsSet() {
		return manifestdir.Revision{}, nil, gitrepo.ErrNotConfigured
	}
	set, err := CheckRevision(gitrepo.Checkout{Dir: workTree, Paths: saved.Paths, Previous: saved.Revision}, cfg.Parser, cfg.Check)
	if err != nil || !set.Known {
		return saved.Revision, set.Problems, err
	}
	return manifestdir.Revision{Documents: set.Documents, Problems: set.Problems, Invalid: set.Invalid, Roots: set.Roots}, nil, nil
}

// isSingleDir reports whether paths is one directory. A directory among several paths is an error.
func isSingleDir(paths []string) (bool, error) {
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			return false, err
		}
		if info.IsDir() && len(paths) > 1 {
			return false, fmt.Errorf("%s is a directory: give either one directory or files", path)
		}
		if info.IsDir() {
			return true, nil
		}
	}
	return false, nil
}
