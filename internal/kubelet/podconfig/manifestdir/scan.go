package manifestdir

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// maxDepth limits the nesting of subdirectories.
const maxDepth = 16

var errTooDeep = fmt.Errorf("it is more than %d directories deep", maxDepth)

// racyWindow is the age below which a file is read again even if its fingerprint is unchanged: two
// writes within one tick of the filesystem's clock leave the same timestamps.
const racyWindow = 2 * time.Second

// A scanner scans the directory. It parses only the files that changed.
type scanner struct {
	dir        string
	allowFile  bool
	otherNames OtherNames
	recursive  bool
	waitForGit bool
	settle     time.Duration
	fsys       filesystem
	parser     *manifest.Parser
	check      func(manifest.Document) []manifest.Problem // may be nil
	last       state                                      // the result of the last scan, or the restored state
	cache      map[string]cached                          // by path relative to the directory
	// unterminated tracks the files without a final newline. The key is the path relative to the
	// directory, or the absolute path for the input of a build.
	unterminated map[string]observation

	kustomize  BuildFunc         // may be nil
	buildCache map[string]*build // by directory
	// bases holds the roots of the kustomizations that others include. They are saved, so that a base
	// is not applied by itself while its overlay is broken.
	bases []string

	embeddings map[manifest.Key]*embedding // the HelmCharts of the last scan that have paths
}

func newScanner(cfg Config) scanner {
	return scanner{
		dir: cfg.Dir, allowFile: cfg.AllowFile, recursive: cfg.Recursive, waitForGit: cfg.WaitForGit, settle: cfg.Settle, fsys: osFiles{},
		otherNames: cfg.OtherNames, parser: cfg.Parser, check: cfg.Check, kustomize: cfg.Kustomize,
		cache: map[string]cached{}, unterminated: map[string]observation{},
	}
}

// cached is the parsed content of a file with a given fingerprint.
type cached struct {
	version fingerprint
	file    file
}

// A fingerprint identifies one version of a file.
type fingerprint struct {
	dev, ino     uint64
	size         int64
	mtime, ctime int64 // nanoseconds
}

// lstatFingerprint returns the fingerprint of path without following a symlink, or zero if path
// does not exist. For a directory it holds only the identity, because the entries of parent
// directories change for unrelated reasons.
func lstatFingerprint(path string) fingerprint {
	info, err := os.Lstat(path)
	if err != nil {
		return fingerprint{}
	}
	p := fingerprintOf(info)
	if info.IsDir() {
		return fingerprint{dev: p.dev, ino: p.ino}
	}
	return p
}

func fingerprintOf(info fs.FileInfo) fingerprint {
	p := fingerprint{size: info.Size(), mtime: info.ModTime().UnixNano()}
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		p.dev = st.Dev
		p.ino = st.Ino
		p.ctime = st.Ctim.Nano()
	}
	return p
}

// scan scans the whole directory once, and drops what is cached for files that no longer exist.
func (s *scanner) scan() scanResult {
	r := newScanResult()
	r.policy = s.otherNames
	r.follow(s.dir)
	w := walk{scanner: s, scanResult: &r, ancestors: map[fingerprint]bool{}}
	if err := w.readRoot(); err != nil {
		r.failed = r.unreadable(filepath.Base(s.dir), err)
		if errors.Is(err, fs.ErrNotExist) {
			r.absent = true
			r.failed.Message = "the manifest directory " + s.dir + " does not exist"
			r.failed.Hint = "restore it, or create it empty to remove its objects; keeping the last valid version"
		}
		return r
	}

	w.finish()
	if s.waitForGit {
		r.git = s.findGitOperation(&r)
	}
	s.buildCache = r.builds
	maps.DeleteFunc(s.cache, func(name string, _ cached) bool { return !r.has(name) })
	maps.DeleteFunc(s.unterminated, func(name string, _ observation) bool { return !r.has(name) })
	return r
}

// has reports whether name is a file of the scan or an input of one of its builds.
func (r *scanResult) has(name string) bool {
	_, ok := r.files[name]
	return ok || r.inputs[name]
}

// unreadable returns the problem for an unreadable file or directory. Recovery from a read error
// emits no file event, so it also requests polling.
func (r *scanResult) unreadable(name string, err error) *manifest.Problem {
	if invalid, ok := errors.AsType[ignoreError](err); ok {
		return &manifest.Problem{
			File: name, Reason: manifest.ReasonUnreadable,
			Message: "cannot use its " + IgnoreFile + ": " + invalid.Error(), Hint: "correct that file; keeping the last valid version",
		}
	}
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errTooDeep) {
		r.readError = true
	}
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		err = fmt.Errorf("%s: %w", path.Op, path.Err)
	}
	f := manifest.Problem{
		File: name, Reason: manifest.ReasonUnreadable,
		Message: "cannot be read: " + err.Error(), Hint: "check its permissions; keeping the last valid version",
	}
	switch {
	case errors.Is(err, fs.ErrNotExist): // a listed entry that does not exist is a dangling symlink
		f.Message = "dangling symlink"
		f.Hint = "restore the target or remove the symlink; keeping the last valid version"
	case errors.Is(err, errTooDeep):
		f.Hint = "move it up, or list it in " + IgnoreFile
	case errors.As(err, new(omittedError)):
		f.Message = err.Error()
		f.Hint = "commit its content as ordinary files, or list it in " + IgnoreFile
	case errors.Is(err, syscall.ELOOP):
		f.Hint = "remove the symlink loop; keeping the last valid version"
	case errors.Is(err, syscall.EIO), errors.Is(err, syscall.ESTALE):
		f.Hint = "check the disk or network filesystem; keeping the last valid version"
	}
	return &f
}

// A walk is one traversal of the directory.
type walk struct {
	*scanner
	*scanResult
	ancestors map[fingerprint]bool // ancestors of the current directory
	patterns  []pattern            // of their ignore files
	unlisted  []unlistedFile
}

// finish adds what is known only once all directories have been read.
func (w *walk) finish() {
	w.resolveBuilds()
	if w.recursive {
		w.embedCharts()
	}
	w.ignoreUnlisted()
}

// readRoot reads the directory, or the single manifest that is in its place.
func (w *walk) readRoot() error {
	if w.allowFile {
		if info, err := w.fsys.Stat(w.dir); err == nil && info.Mode().IsRegular() {
			name := filepath.Base(w.dir)
			w.files[name] = w.load(name, w.dir, info)
			return nil
		}
	}
	return w.readDir("", 0)
}

// readDir reads one directory, named relative to the root.
func (w *walk) readDir(name string, depth int) error {
	path := filepath.Join(w.dir, name)
	info, err := w.fsys.Stat(path)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return &fs.PathError{Op: "list", Path: path, Err: syscall.ENOTDIR}
	}
	id := fingerprintOf(info)
	id = fingerprint{dev: id.dev, ino: id.ino}
	if w.ancestors[id] {
		return nil // a symlink cycle
	}
	if depth > maxDepth {
		return errTooDeep
	}

	w.ancestors[id] = true
	defer delete(w.ancestors, id)
	w.dirs[path] = fingerprintOf(info)
	if real, err := filepath.EvalSymlinks(path); err == nil {
		w.watch[real] = true
	}

	entries, err := w.fsys.ReadDir(path)
	if err != nil {
		return err
	}
	if w.recursive && slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == IgnoreFile }) {
		defer func(outer []pattern) { w.patterns = outer }(w.patterns)
		if err := w.readIgnoreFile(name); err != nil {
			return err
		}
	}
	handled := w.readKustomization(name, entries, depth)
	switch {
	case handled:
	case depth > 0 && slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == ChartFile }):
		w.skipChart(name)
	default:
		w.readEntries(name, entries, depth)
	}
	return nil
}

func (w *walk) readEntries(dir string, entries []fs.DirEntry, depth int) {
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), ".") {
			w.entry(filepath.Join(dir, e.Name()), e, depth)
		}
	}
}

// entry reads one directory entry that is not hidden.
func (w *walk) entry(name string, e fs.DirEntry, depth int) {
	path := filepath.Join(w.dir, name)
	isSymlink := e.Type()&fs.ModeSymlink != 0
	if isSymlink {
		w.follow(path)
	}
	info, err := w.fsys.Stat(path) // follows symlinks without opening the file
	if err == nil && info.Mode().IsRegular() {
		w.reportName(name, path)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist) && !isSymlink:
		// Removed during the scan.
	case excludes(w.patterns, name, err != nil || info.IsDir()):
		// Like a hidden file, it is not even listed.
	case err != nil && w.reads(e.Name()):
		w.files[name] = w.unreadableFile(name, err)
	case err != nil:
		// It may be a directory or a symlink to one, so retain the documents below it.
		if w.recursive {
			w.unreadableSubdir(name, err)
		}
	case info.IsDir():
		if !w.recursive {
			w.ignored = append(w.ignored, name+"/")
			return
		}
		if err := w.readDir(name, depth+1); err != nil && !errors.Is(err, fs.ErrNotExist) {
			w.unreadableSubdir(name, err)
		}
	case !w.reads(e.Name()):
		w.ignored = append(w.ignored, name)
	case !info.Mode().IsRegular():
		w.files[name] = file{problems: []manifest.Problem{{
			File: name, Reason: manifest.ReasonUnreadable,
			Message: "not a regular file", Hint: "move it out of the manifest directory",
		}}}
	default:
		f := w.load(name, path, info)
		// Without an extension, only the content shows that a file is meant as a manifest.
		if !manifest.IsManifest(e.Name()) && len(f.documents) == 0 && len(f.outline.Kinds) == 0 && !f.unfinished {
			f.foreign = true
		}
		w.files[name] = f
	}
}

func (w *walk) unreadableFile(name string, err error) file {
	f := file{problems: []manifest.Problem{*w.unreadable(name, err)}, outline: Outline{Incomplete: true}}
	if w.reads(filepath.Base(name)) {
		f.outline.Kinds = []string{AnyKind}
	}
	return f
}

// unreadableSubdir records an unreadable subdirectory, whose documents are retained.
func (w *walk) unreadableSubdir(name string, err error) {
	w.lost = append(w.lost, lostDir{dir: name, cause: name})
	w.files[name] = w.unreadableFile(name, err)
}

// load returns the parsed content of a regular file, from the cache if it is unchanged.
func (w *walk) load(name, path string, info fs.FileInfo) file {
	version := fingerprintOf(info)
	if c, ok := w.cache[name]; ok && c.version == version && time.Since(info.ModTime()) > racyWindow {
		return c.file
	}

	data, err := w.fsys.ReadRegular(path)
	if err != nil {
		delete(w.cache, name)
		return w.unreadableFile(name, err)
	}
	if left := w.unfinished(name, version, info.ModTime(), data); left > 0 {
		w.rescanWithin(left)
		return file{unfinished: true}
	}

	parsed := w.parser.Parse(name, data)
	f := w.checked(parsed, data)
	f.foreign = w.recursive && len(parsed.Documents) == 0 && f.broken() && manifest.IsForeign(name, data)
	if f.awaitsHost() {
		delete(w.cache, name)
	} else {
		w.cache[name] = cached{version: version, file: f}
	}
	return f
}

// awaitsHost reports whether a file has a problem that can end without an edit, as when a key is installed.
func (f file) awaitsHost() bool {
	return slices.ContainsFunc(f.problems, func(p manifest.Problem) bool { return p.Reason == manifest.ReasonDecryption })
}

// rescanWithin requests another scan within the given time.
func (r *scanResult) rescanWithin(wait time.Duration) {
	r.rescanAfter = sooner(r.rescanAfter, wait)
}

// checked applies Config.Check to the documents of a file with the content data.
func (s *scanner) checked(r manifest.Result, data []byte) file {
	f := file{problems: r.Problems}
	for _, d := range r.Documents {
		if s.check != nil {
			if problems := s.check(d); len(problems) > 0 {
				f.problems = append(f.problems, problems...)
				continue
			}
		}
		f.documents = append(f.documents, d)
	}
	f.outline = outlineOf(f.problems, data)
	return f
}

// follow tracks everything that determines what path refers to: each symlink along it and its final
// component.
func (r *scanResult) follow(path string) {
	const maxSymlinks = 40 // the kernel's limit on symlinks in a path
	for range maxSymlinks {
		link := firstLink(path)
		if link == "" {
			break
		}
		r.track(link)
		target, err := os.Readlink(link)
		if err != nil {
			return
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(link), target)
		}
		path = filepath.Join(target, strings.TrimPrefix(path, link))
	}
	// If the path does not exist, track its first missing component.
	for path != "/" {
		if info, err := os.Stat(filepath.Dir(path)); err == nil && info.IsDir() {
			break
		}
		path = filepath.Dir(path)
	}
	r.track(path)
}

// track requests a scan when path is created, removed or replaced.
func (r *scanResult) track(path string) {
	if dir := filepath.Dir(path); !r.watch[dir] {
		r.watch[dir] = false // events for other entries do not matter
	}
	r.paths[path] = lstatFingerprint(path)
}

// firstLink returns the shortest prefix of an absolute path that is a symlink, or "".
func firstLink(path string) string {
	for i := 1; i <= len(path); i++ {
		if i < len(path) && path[i] != '/' {
			continue
		}
		if info, err := os.Lstat(path[:i]); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			return path[:i]
		}
	}
	return ""
}
