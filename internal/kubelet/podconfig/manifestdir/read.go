package manifestdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
)

// ReadConfig configures [Read].
type ReadConfig struct {
	// Dir is a directory to read like a watched one, with file names relative to it. If it is
	// empty, Paths is used.
	Dir string
	// Paths are directories and files. File names start with the path as given.
	Paths []string
	// Root, if set, is the directory at which Paths start.
	Root string
	// Omitted maps the paths that Root lacks, such as submodules, to the reason. They count as unreadable.
	Omitted map[string]string
	// Revision is read together with the files.
	Revision Revision
	// Stdin, if not nil, is read as a file named "-".
	Stdin []byte
	// AllowFile, OtherNames, Recursive, Parser, Check and Kustomize are as in [Config].
	AllowFile  bool
	OtherNames OtherNames
	Recursive  bool
	Parser     *manifest.Parser
	Check      func(d manifest.Document) []manifest.Problem
	Kustomize  BuildFunc
	// CheckSet, if set, returns the problems that only the documents together show.
	CheckSet func([]manifest.Document) map[manifest.Key][]manifest.Problem
	// Active and Invalid are from the previous set, if any.
	Active  []manifest.Document
	Invalid []InvalidFile
	// Bases are from the previous set of Root. They are the directories that kustomizations have included,
	// which are not applied by themselves while a kustomization is broken.
	Bases []string
	// StateFile, if set, is the file that Active came from. It has the bases of the kustomizations in Dir.
	StateFile string
}

// Read reads files and directories once. It returns the set that a [Dir] would publish after
// settling, and the number of manifest files. A file in Paths whose name a Dir would ignore is a
// problem.
//
// It returns an error if a directory or path does not exist.
func Read(cfg ReadConfig) (set Set, manifests int, err error) {
	s := cfg.newScanner()
	r, err := cfg.read(&s)
	if err != nil {
		return Set{}, 0, err
	}

	before := state{active: map[manifest.Key]entry{}, set: Set{Invalid: cfg.Invalid}}
	for _, d := range cfg.Active {
		before.active[d.Key] = entry{document: d}
	}
	r = r.withoutForeign(before)
	manifests = len(r.files)
	r.addRevision(cfg.Revision)
	after, _ := fold(before, r, time.Now(), 0)
	if cfg.CheckSet != nil {
		r.invalidate(after.set.Documents, cfg.CheckSet(after.set.Documents))
		after, _ = fold(before, r, time.Now(), 0)
	}

	after.set.Roots = slices.Concat(after.set.Roots, Roots(cfg.Paths))
	for _, base := range s.bases {
		if name, err := filepath.Rel(cfg.Root, base); err == nil {
			after.set.Bases = append(after.set.Bases, name)
		}
	}
	for i := range after.set.Problems {
		after.set.Problems[i].Since = time.Time{} // meaningless for a single read
	}
	return after.set, manifests, nil
}

// Roots returns the value of [Set.Roots] for the paths of a source. A file is at the top of its source.
func Roots(paths []string) []string {
	var roots []string
	for _, path := range paths {
		if manifest.IsManifest(filepath.Base(path)) {
			path = filepath.Dir(path)
		}
		roots = append(roots, filepath.Clean(path))
	}
	return roots
}

// invalidate replaces documents by their problems.
func (r *scanResult) invalidate(docs []manifest.Document, problems map[manifest.Key][]manifest.Problem) {
	for _, d := range docs {
		f := r.files[d.File]
		if len(problems[d.Key]) == 0 || !f.has(d.Key) {
			continue
		}
		f.documents = slices.DeleteFunc(f.documents, d.Equal)
		f.problems = append(f.problems, problems[d.Key]...)
		f.outline.Kinds = append(f.outline.Kinds, d.Key.Kind)
		f.outline.Names = append(f.outline.Names, d.Key.Name)
		r.files[d.File] = f
	}
}

func (c ReadConfig) newScanner() scanner {
	// A settle time of zero does not wait for writers.
	s := newScanner(Config{
		Dir:        cmp.Or(c.Dir, c.Root),
		AllowFile:  c.AllowFile,
		OtherNames: c.OtherNames,
		Recursive:  c.Recursive,
		Parser:     c.Parser,
		Check:      c.Check,
		Kustomize:  c.Kustomize,
	})
	if len(c.Omitted) > 0 {
		s.fsys = partialFiles{root: c.Root, omitted: c.Omitted}
	}
	for _, base := range c.Bases {
		s.bases = append(s.bases, filepath.Join(c.Root, base))
	}
	return s
}

func (c ReadConfig) read(s *scanner) (scanResult, error) {
	if c.Dir != "" {
		if saved, err := keyring.LoadState[stateFile](c.StateFile, stateVersion); err == nil {
			s.bases = saved.Kustomize.Bases
		}
		r := s.scan()
		if r.failed != nil {
			return r, fmt.Errorf("%s: %s", c.Dir, r.failed.Message)
		}
		return r, nil
	}

	r := newScanResult()
	w := walk{scanner: s, scanResult: &r, ancestors: map[fingerprint]bool{}}
	for _, path := range c.Paths {
		if path == "" { // probably an unset shell variable, not the current directory
			return r, errors.New("empty path: specify a file or directory")
		}
		if err := w.readPath(filepath.Clean(path)); err != nil {
			return r, err
		}
	}
	if c.Stdin != nil {
		parsed := s.parser.Parse("-", c.Stdin)
		r.files["-"] = s.checked(parsed, c.Stdin)
	}
	w.finish()
	slices.Sort(r.ignored) // a directory may be listed twice
	r.ignored = slices.Compact(r.ignored)
	return r, nil
}

// readPath reads one of ReadConfig.Paths.
func (w *walk) readPath(path string) error {
	info, err := os.Stat(filepath.Join(w.dir, path))
	if err != nil {
		return err
	}
	w.patterns = nil
	switch {
	case info.IsDir():
		return w.readTop(path)
	case w.kustomize != nil && IsKustomization(path):
		return w.readTop(filepath.Dir(path))
	case !manifest.IsManifest(filepath.Base(path)):
		w.files[path] = file{problems: []manifest.Problem{{
			File: path, Reason: manifest.ReasonRejected,
			Message: "a manifest directory ignores files with this name", Hint: "use a name that ends in .yaml, .yml or .json and does not start with a dot",
		}}}
	default:
		w.entry(path, fs.FileInfoToDirEntry(info), 0)
		f := w.files[path]
		f.foreign = false // a file that is given by name is meant as a manifest
		w.files[path] = f
	}
	return nil
}

// readTop reads a directory of ReadConfig.Paths. An invalid ignore file is a problem, and not an error.
func (w *walk) readTop(dir string) error {
	err := w.readOuterIgnoreFiles(dir)
	if err == nil {
		err = w.readDir(dir, 0)
	}
	if errors.As(err, new(ignoreError)) {
		w.unreadableSubdir(dir, err)
		return nil
	}
	return err
}

// readOuterIgnoreFiles reads the ignore files on the way to dir, if that is a relative path.
func (w *walk) readOuterIgnoreFiles(dir string) error {
	if !filepath.IsLocal(dir) {
		return nil
	}
	parent := "."
	for name := range strings.SplitSeq(dir, "/") {
		if err := w.readIgnoreFile(parent); err != nil {
			return err
		}
		parent = filepath.Join(parent, name)
	}
	return nil
}
