package manifestdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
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
	// Revision is read together with the files.
	Revision Revision
	// Stdin, if not nil, is read as a file named "-".
	Stdin []byte
	// AllowFile, Recursive, Parser, Check and Kustomize are as in [Config].
	AllowFile bool
	Recursive bool
	Parser    *manifest.Parser
	Check     func(d manifest.Document) []manifest.Problem
	Kustomize BuildFunc
	// Active holds the previously active documents, if any.
	Active []manifest.Document
	// StateFile, if set, is the file that Active came from. Kustomizations in Dir
	// are then deferred as a [Dir] with that file would defer them.
	StateFile string
}

// Read reads files and directories once. It returns the set that a [Dir] would publish after
// settling, and the number of manifest files. A file in Paths whose name a Dir would ignore is a
// problem.
//
// It returns an error if a directory or path does not exist.
func Read(cfg ReadConfig) (set Set, manifests int, err error) {
	r, err := cfg.read()
	if err != nil {
		return Set{}, 0, err
	}
	manifests = len(r.files)
	r.addRevision(cfg.Revision)

	before := state{active: map[manifest.Key]entry{}}
	for _, d := range cfg.Active {
		before.active[d.Key] = entry{document: d}
	}
	after, _ := fold(before, r, time.Now(), 0)
	for i := range after.set.Problems {
		after.set.Problems[i].Since = time.Time{} // meaningless for a single read
	}
	return after.set, manifests, nil
}

func (c ReadConfig) read() (scanResult, error) {
	// A settle time of zero does not wait for writers.
	s := newScanner(Config{
		Dir:       cmp.Or(c.Dir, c.Root),
		AllowFile: c.AllowFile,
		Recursive: c.Recursive,
		Parser:    c.Parser,
		Check:     c.Check,
		Kustomize: c.Kustomize,
	})
	if c.Dir != "" {
		if saved, err := keyring.LoadState[stateFile](c.StateFile, stateVersion); err == nil {
			s.restored = c.Active
			s.kustomizations = saved.Kustomize
		}
		r := s.scan()
		if r.failed != nil {
			return r, fmt.Errorf("%s: %s", c.Dir, r.failed.Message)
		}
		return r, nil
	}

	r := newScanResult()
	w := walk{scanner: &s, scanResult: &r, ancestors: map[fingerprint]bool{}}
	for _, path := range c.Paths {
		if path == "" { // probably an unset shell variable, not the current directory
			return r, errors.New("empty path: specify a file or directory")
		}
		if err := w.readPath(filepath.Clean(path)); err != nil {
			return r, err
		}
	}
	w.resolveBuilds()
	slices.Sort(r.ignored) // a directory may be listed twice
	r.ignored = slices.Compact(r.ignored)
	if c.Stdin != nil {
		parsed := s.parser.Parse("-", c.Stdin)
		r.files["-"] = s.checked(parsed)
	}
	return r, nil
}

// readPath reads one of ReadConfig.Paths.
func (w *walk) readPath(path string) error {
	info, err := os.Stat(filepath.Join(w.dir, path))
	if err != nil {
		return err
	}
	switch {
	case info.IsDir():
		return w.readDir(path, 0)
	case w.kustomize != nil && isKustomization(filepath.Base(path)):
		return w.readDir(filepath.Dir(path), 0)
	case !manifest.IsManifest(filepath.Base(path)):
		w.files[path] = file{problems: []manifest.Problem{{
			File: path, Reason: manifest.ReasonRejected,
			Message: "a manifest directory ignores files with this name", Hint: "use a name that ends in .yaml, .yml or .json and does not start with a dot",
		}}}
	default:
		w.entry(path, fs.FileInfoToDirEntry(info), 0)
	}
	return nil
}
