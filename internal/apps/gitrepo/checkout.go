package gitrepo

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// AllowEmptyFile is the name of a marker file. In one of the configured directories, it confirms that a
// commit may have no objects.
const AllowEmptyFile = ".allow-empty"

// A Checkout is a directory with the files of a commit.
type Checkout struct {
	Dir string
	// Paths are the directories and files to read, relative to Dir.
	Paths []string
	// Omitted maps the paths of the commit that Dir lacks, such as submodules, to the reason. InLFS are the files in Git
	// LFS among them.
	Omitted map[string]string
	InLFS   []string
	// Previous is the revision that the commit would replace. Invalid files retain its documents.
	Previous manifestdir.Revision
}

// Read reads the paths as the manifest directory is read, with the parser and the functions of cfg. The file
// names in the result begin with [manifestdir.RevisionPrefix]. A kustomization that refers to something
// outside the checkout is invalid. If a path is missing, the set is not Known, and has only problems.
func (c Checkout) Read(cfg manifestdir.ReadConfig) (manifestdir.Set, error) {
	dir, err := filepath.Abs(c.Dir)
	if err != nil {
		return manifestdir.Set{}, err
	}
	c.Dir, err = filepath.EvalSymlinks(dir) // builds see resolved paths
	if err != nil {
		return manifestdir.Set{}, err
	}

	set := manifestdir.Set{Problems: c.checkPaths()}
	if len(set.Problems) == 0 {
		set, _, err = manifestdir.Read(c.complete(cfg))
		if err != nil {
			return manifestdir.Set{}, err
		}
	}

	for i := range set.Documents {
		set.Documents[i] = set.Documents[i].RenameFiles(revisionName)
	}
	for i := range set.Problems {
		set.Problems[i].File = revisionName(set.Problems[i].File)
		if origin := &set.Problems[i].Origin; origin.File != "" {
			origin.File = revisionName(origin.File)
		}
		// Kustomize names files by their absolute paths, which are temporary.
		set.Problems[i].Message = strings.ReplaceAll(set.Problems[i].Message, c.Dir+"/", "")
	}
	for i := range set.Ignored {
		set.Ignored[i] = revisionName(set.Ignored[i])
	}
	for i := range set.Invalid {
		set.Invalid[i].File = revisionName(set.Invalid[i].File)
	}
	set.Roots = roots(c.Paths)
	return set, nil
}

// complete fills in the fields of cfg that describe the checkout.
func (c Checkout) complete(cfg manifestdir.ReadConfig) manifestdir.ReadConfig {
	cfg.Root = c.Dir
	cfg.Paths = c.Paths
	cfg.Recursive = true
	cfg.Kustomize = c.confine(cfg.Kustomize)

	// Unlike a submodule or a symlink, a file in LFS cannot be a directory of manifests. A chart may need any file.
	cfg.Omitted = maps.Clone(c.Omitted)
	for _, name := range c.InLFS {
		if base := filepath.Base(name); !manifest.IsManifest(base) && !manifestdir.IsKustomization(base) && base != manifestdir.IgnoreFile && !c.isInChart(name) {
			delete(cfg.Omitted, name)
		}
	}

	cfg.Bases = c.Previous.Bases
	for _, d := range c.Previous.Documents {
		d = d.RenameFiles(func(file string) string { return strings.TrimPrefix(file, manifestdir.RevisionPrefix) })
		cfg.Active = append(cfg.Active, d)
	}
	for _, f := range c.Previous.Invalid {
		f.File = strings.TrimPrefix(f.File, manifestdir.RevisionPrefix)
		cfg.Invalid = append(cfg.Invalid, f)
	}
	return cfg
}

// isInChart reports whether a file is in or below the directory of a chart.
func (c Checkout) isInChart(name string) bool {
	for dir := filepath.Dir(name); dir != "."; dir = filepath.Dir(dir) {
		if _, err := os.Lstat(filepath.Join(c.Dir, dir, manifestdir.ChartFile)); err == nil {
			return true
		}
	}
	return false
}

// roots returns the value of [manifestdir.Revision.Roots] for the configured paths.
func roots(paths []string) []string {
	dirs := manifestdir.Roots(paths)
	for i, dir := range dirs {
		dirs[i] = revisionName(dir)
	}
	return dirs
}

// revisionName returns the name by which the node knows a file of a commit. Git allows any bytes in a name, but
// the state files are JSON, which would change a name that is not UTF-8.
func revisionName(file string) string {
	return manifestdir.RevisionPrefix + strings.ToValidUTF8(file, "\uFFFD")
}

// checkPaths returns the problems of paths that are missing or omitted.
func (c Checkout) checkPaths() []manifest.Problem {
	var problems []manifest.Problem
	for _, name := range c.Paths {
		path := filepath.Join(c.Dir, name)
		if err := c.checkInput(path); err != nil {
			problems = append(problems, manifest.Problem{
				File: name, Reason: manifest.ReasonUnreadable,
				Message: strings.TrimPrefix(err.Error(), name+": "), Hint: "commit its content as ordinary files, or remove it from manifestRepository.paths",
			})
		} else if _, err := os.Stat(path); err != nil {
			problems = append(problems, manifest.Problem{
				File: name, Reason: manifest.ReasonUnreadable,
				Message: "the commit lacks this path of manifestRepository.paths",
				Hint:    "add it; if the directory is meant to have no manifests, commit a file " + AllowEmptyFile + " to it",
			})
		}
	}
	return problems
}

// allowsEmpty reports whether one of the paths has the file AllowEmptyFile.
func (c Checkout) allowsEmpty() bool {
	return slices.ContainsFunc(c.Paths, func(path string) bool {
		_, err := os.Lstat(filepath.Join(c.Dir, path, AllowEmptyFile))
		return err == nil
	})
}

// confine returns a build that fails if it refers to a path that is outside the checkout, or omitted.
func (c Checkout) confine(build manifestdir.BuildFunc) manifestdir.BuildFunc {
	return func(dir string, inputs manifestdir.Inputs) ([]byte, error) {
		confined := &confinedInputs{checkout: c, inputs: inputs}
		objects, err := build(dir, confined)
		if confined.violation != nil {
			return objects, confined.violation // kustomize would report only a missing file
		}
		return objects, err
	}
}

// confinedInputs hides from a build the paths that are outside the checkout, or omitted.
type confinedInputs struct {
	checkout Checkout
	inputs   manifestdir.Inputs
	// violation is the error of the first path that was not allowed, or nil.
	violation error
}

func (in *confinedInputs) Read(path string) ([]byte, error) {
	if !in.allows(path) {
		return nil, fs.ErrNotExist
	}
	return in.inputs.Read(path)
}

func (in *confinedInputs) Track(path string) {
	if in.allows(path) {
		in.inputs.Track(path)
	}
}

func (in *confinedInputs) allows(path string) bool {
	err := in.checkout.checkInput(path)
	if in.violation == nil {
		in.violation = err
	}
	return err == nil
}

func (c Checkout) checkInput(path string) error {
	name, isInside := fspath.Rel(path, c.Dir)
	if !isInside {
		return errors.New("it refers to a path outside the repository")
	}
	for omitted, reason := range c.Omitted {
		if fspath.Within(name, omitted) {
			return fmt.Errorf("%s: %s", omitted, reason)
		}
	}
	return nil
}
