package manifestdir

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// A BuildFunc returns the objects of the kustomization in dir, an absolute path
// without symlinks, as YAML. It must access files only through inputs.
type BuildFunc func(dir string, inputs Inputs) ([]byte, error)

// Inputs records what a build depends on, so that it is repeated only after a change.
type Inputs interface {
	// Read returns the content of a file, given by its absolute path.
	Read(path string) ([]byte, error)
	// Track records a dependency on what an absolute path resolves to.
	Track(path string)
}

// A build is the result of building one kustomization. A base is a kustomization that another one
// includes, and an overlay is a kustomization that includes a base.
type build struct {
	scanner *scanner
	dir     string // relative to the manifest directory
	name    string // the kustomization file, relative to the manifest directory
	root    string // dir as an absolute path without symlinks
	top     bool   // dir is the top of a source

	files  map[string]file        // the result, by the kustomization file of dir and of each directory that it gathers
	inputs map[string]fingerprint // by absolute path; zero if it does not exist
	bases  []string               // roots of the other kustomizations that it includes

	parts map[string]*build // of a list, by the ID of their route; see parts.go
	route route             // of a part
	names names             // of a part

	readErr      error         // the first error from reading an input that exists
	wait         time.Duration // time until an input that may be half-written can be parsed
	racy         bool          // an input may change without changing its fingerprint
	missingSince time.Time     // when the kustomization file disappeared
}

func (b *build) ok() bool { return !b.anyFile(file.broken) }

func (b *build) anyFile(match func(file) bool) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(b.files)), match)
}

// markUnfinished replaces the result by one that retains all documents.
func (b *build) markUnfinished() {
	b.files = map[string]file{b.name: {unfinished: true, reachesOut: true}}
}

// reusableFor reports whether b is a current build of the kustomization file name in root.
func (b *build) reusableFor(root, name string) bool {
	if b.root != root || b.name != name {
		return false
	}
	return b.current()
}

// current reports whether building again would give the same result.
func (b *build) current() bool {
	inputsUnsettled := b.racy || b.wait > 0
	inputsUnavailable := b.readErr != nil || !b.missingSince.IsZero()
	if inputsUnsettled || inputsUnavailable {
		return false
	}
	if b.anyFile(file.awaitsHost) {
		return false
	}

	for path, was := range b.inputs {
		if now, _ := b.stat(path); now != was {
			return false
		}
	}
	return true
}

// run builds the kustomization and stores the result in b.files. cached are the parts of the previous build.
func (b *build) run(cached map[string]*build) {
	b.files = map[string]file{}
	if !b.runParts(cached) {
		b.runWhole()
	}
	if b.wait > 0 {
		b.markUnfinished()
	}
}

func (b *build) runWhole() {
	a := b.isolate(nil, b.root)
	if a.err == nil {
		a.parse()
	}
	for _, failed := range a.omitted {
		b.files[failed.name] = failed.file
	}
}

// parse adds the objects of a successful attempt to the files of its build.
func (a *attempt) parse() {
	for name, objects := range a.split() {
		parsed := a.scanner.parser.ParseGenerated(name, objects, a.encrypted...)
		a.sourcesFor(name).Trace(&parsed, objects)
		f := a.scanner.checked(parsed, objects)
		f.generated = true
		a.files[name] = f
	}
}

// A resource is a file with objects or patches that a build has read.
type resource struct {
	name    string // relative to the manifest directory
	objects func() manifest.Sources
}

func (a *attempt) addResource(path string, data []byte) {
	name, _ := filepath.Rel(a.root, path) // both are absolute
	name = filepath.Join(a.dir, name)
	// Only one attempt of a build needs the objects.
	objects := sync.OnceValue(func() manifest.Sources { return manifest.ParseSources(name, data) })
	a.resources = append(a.resources, resource{name, objects})
}

// sourcesFor returns the objects of all resources. Those in the directory of a kustomization file come
// first, because other directories may have objects of the same name.
func (a *attempt) sourcesFor(kustomization string) manifest.Sources {
	var own, others manifest.Sources
	for _, r := range a.resources {
		if isIn(r.name, filepath.Dir(kustomization)) {
			own = append(own, r.objects()...)
		} else {
			others = append(others, r.objects()...)
		}
	}
	return append(own, others...)
}

// stat returns the fingerprint of what path resolves to: the version of a file,
// or the identity of a directory.
func (b *build) stat(path string) (fingerprint, time.Time) {
	info, err := b.scanner.fsys.Stat(path)
	if err != nil {
		return fingerprint{}, time.Time{}
	}
	p := fingerprintOf(info)
	if info.IsDir() {
		return fingerprint{dev: p.dev, ino: p.ino}, time.Time{}
	}
	return p, info.ModTime()
}

// Track implements [Inputs].
func (b *build) Track(path string) {
	version, _ := b.stat(path)
	b.record(path, version)
}

// record notes the version of an input. If the build has also used another version, it must be repeated.
func (b *build) record(path string, version fingerprint) {
	if was, ok := b.inputs[path]; ok && was != version {
		b.wait = max(b.wait, min(debounceGap, b.scanner.settle))
	}
	b.inputs[path] = version
}

// noteReadError fails the attempt if an input exists and cannot be read.
func (a *attempt) noteReadError(path string, err error) {
	if a.err != nil || errors.Is(err, fs.ErrNotExist) {
		return
	}
	name, _ := filepath.Rel(a.root, path) // both are absolute
	a.err = fmt.Errorf("%s: %w", name, err)
	a.readErr = cmp.Or(a.readErr, a.err)
}

// read returns the content of an input and records its fingerprint. It also records the bases of the
// build, and how long to wait for a manifest that may be half-written. The input of a generator may be empty.
func (b *build) read(path string, forGenerator bool) ([]byte, error) {
	if info, err := b.scanner.fsys.Stat(path); err == nil && info.IsDir() {
		return nil, fs.ErrNotExist // kustomize tries every resource as a file first
	}
	version, modified := b.stat(path)
	b.record(path, version)
	if time.Since(modified) <= racyWindow {
		b.racy = true
	}

	data, err := b.scanner.fsys.ReadRegular(path)
	base := filepath.Base(path)
	dir := filepath.Dir(path)
	switch {
	case err != nil:
		return nil, err
	case len(data) > manifest.MaxFileSize:
		return nil, fmt.Errorf("larger than %d MiB", manifest.MaxFileSize>>20)
	case IsKustomization(base):
		if dir != b.root && !slices.Contains(b.bases, dir) {
			b.bases = append(b.bases, dir)
		}
	case !manifest.IsManifest(base):
		return data, nil
	}

	wait := b.scanner.unfinished(path, version, modified, data)
	b.wait = max(b.wait, wait)

	text, err := textfile.Decode(data)
	switch {
	case err != nil:
		return nil, err
	case len(bytes.TrimSpace(text)) == 0 && forGenerator:
		return data, nil
	case len(bytes.TrimSpace(text)) == 0:
		// An interrupted write leaves an empty file, which would remove its objects.
		return nil, errors.New("the file is empty")
	case isPlainText(data):
		// Kustomize reads this as it is, and a generator must get it unchanged.
		return data, nil
	default:
		return text, nil
	}
}

// isPlainText reports whether data is UTF-8 with at least one newline.
func isPlainText(data []byte) bool { return utf8.Valid(data) && bytes.IndexByte(data, '\n') >= 0 }
