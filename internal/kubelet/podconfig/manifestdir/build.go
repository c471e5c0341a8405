package manifestdir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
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

	file   file                   // the build's documents and problems
	inputs map[string]fingerprint // by absolute path; zero if it does not exist
	bases  []string               // roots of the other kustomizations that it includes

	readErr      error         // the first error from reading an input that exists
	wait         time.Duration // time until an input that may be half-written can be parsed
	racy         bool          // an input may change without changing its fingerprint
	missingSince time.Time     // when the kustomization file disappeared
}

func (b *build) ok() bool { return len(b.file.problems) == 0 && !b.file.unfinished }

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
	if b.file.awaitsHost() {
		return false
	}

	for path, was := range b.inputs {
		if now, _ := b.stat(path); now != was {
			return false
		}
	}
	return true
}

// run builds the kustomization and stores the result in b.file.
func (b *build) run() {
	objects, err := b.scanner.kustomize(b.root, b)
	if b.readErr != nil {
		err = b.readErr
	}

	switch {
	case b.wait > 0:
		b.file = file{unfinished: true}
	case err != nil:
		b.file = file{problems: []manifest.Problem{{
			File: b.name, Reason: manifest.ReasonKustomize,
			Message: "cannot build the kustomization: " + err.Error(), Hint: "keeping the last valid version",
		}}}
	default:
		parsed := b.scanner.parser.ParseGenerated(b.name, objects)
		b.file = b.scanner.checked(parsed)
		b.file.generated = true
	}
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
func (b *build) Track(path string) { b.inputs[path], _ = b.stat(path) }

// Read implements [Inputs].
func (b *build) Read(path string) ([]byte, error) {
	data, err := b.read(path)
	unreadable := err != nil && !errors.Is(err, fs.ErrNotExist)
	if unreadable && b.readErr == nil {
		name, _ := filepath.Rel(b.root, path) // both are absolute
		b.readErr = fmt.Errorf("%s: %w", name, err)
	}
	return data, err
}

// read returns the content of an input and records its fingerprint. It also records the bases of the
// build, and how long to wait for a manifest that may be half-written.
func (b *build) read(path string) ([]byte, error) {
	if info, err := b.scanner.fsys.Stat(path); err == nil && info.IsDir() {
		return nil, fs.ErrNotExist // kustomize tries every resource as a file first
	}
	version, modified := b.stat(path)
	b.inputs[path] = version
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
	case isKustomization(base):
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

// isPlainText reports whether data is UTF-8 with at least one newline and no NUL byte.
func isPlainText(data []byte) bool {
	hasNUL := bytes.IndexByte(data, 0) >= 0
	if hasNUL || !utf8.Valid(data) {
		return false
	}
	return bytes.IndexByte(data, '\n') >= 0
}
