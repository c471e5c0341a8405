package imagedir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// load imports a file, or records the problem.
func (d *Dir) load(ctx context.Context, file string) {
	s := d.files[file]
	f, current, err := openStamped(filepath.Join(d.cfg.Dir, file))
	if err == nil {
		defer f.Close()
		if !current.same(s.stamp) { // it changed since the scan and must settle again
			d.files[file] = fileState{stamp: current, since: time.Now()}
			return
		}
		d.publish(file)
		err = d.importFile(ctx, file, f, current)
	}

	if ctx.Err() != nil {
		return
	}
	switch {
	case err == nil:
		s.failures = 0
		s.retryAt = time.Time{}
	case errors.Is(err, ociimage.ErrIncomplete) && s.failures == 0:
		// The copy may only have paused, so do not report it yet.
		s.failures = 1
		s.retryAt = time.Now().Add(incompleteTimeout)
		err = nil
	case errors.Is(err, errRuntime):
		s.failures++
		s.retryAt = time.Now().Add(retry.Backoff(s.failures, initialBackoff, maxBackoff))
	default:
		s.failures++
		s.retryAt = time.Time{}
	}

	d.files[file] = s
	d.setProblem(file, err, hint(err))
	d.publish("")
}

func openStamped(path string) (*os.File, stamp, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, stamp{}, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, stamp{}, errors.Join(err, f.Close())
	}
	return f, stamp{info.Size(), info.ModTime()}, nil
}

// errRuntime marks an import that failed in the runtime.
var errRuntime = errors.New("the runtime could not import it")

// A conflictError is returned when another archive uses a name for a different image.
type conflictError struct{ other, ref string }

func (e *conflictError) Error() string {
	return fmt.Sprintf("the name %s conflicts with a different image in %s, which remains active", e.ref, e.other)
}

// importFile reads an archive, imports it and records the result. current is the stamp of f.
func (d *Dir) importFile(ctx context.Context, file string, f *os.File, current stamp) error {
	began := time.Now()
	archive, err := ociimage.ReadArchive(contextReader{ctx, f}, "")
	if err != nil {
		return err
	}
	if other, ref := findConflict(d.records, file, archive.Images); other != "" {
		return &conflictError{other, ref}
	}

	// If this version of the file is new, pods wait for its images until this import ends.
	if !d.records[file].same(current) {
		for _, img := range archive.Images {
			d.pendingRefs[img.Ref] = true
		}
		defer func() {
			for _, img := range archive.Images {
				delete(d.pendingRefs, img.Ref)
			}
		}()
		d.updateGate()
	}

	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if err := d.cfg.Runtime.Import(ctx, f, archive.Images); err != nil {
		return fmt.Errorf("%w: %w", errRuntime, err)
	}

	r := record{stamp: current, Digests: true}
	var refs, digests []string
	for _, img := range archive.Images {
		id, _, err := d.cfg.Runtime.Image(ctx, img.Ref)
		if err != nil {
			return fmt.Errorf("%w: %w", errRuntime, err)
		}
		r.Images = append(r.Images, image{img.Ref, id})
		refs = append(refs, img.Ref)
		digests = append(digests, img.DigestRefs()...)
	}

	before := d.records[file].Images
	d.records[file] = r
	d.unpin(ctx, before)
	d.log.Info("imported images", "file", file, "images", strings.Join(refs, " "), "duration", time.Since(began).Round(time.Millisecond))
	if archive.Unnamed > 0 {
		d.log.Warn("an archive contains images without a full name, which no pod can use", "file", file, "count", archive.Unnamed)
	}
	d.cfg.Imported(append(refs, digests...), !d.files[file].inherited)
	return nil
}

// A contextReader fails reads once ctx is done, since a large archive takes long to read.
type contextReader struct {
	ctx context.Context //nolint:containedctx // a reader has no other way to be stopped
	f   io.ReadSeeker
}

func (s contextReader) Read(p []byte) (int, error) {
	if err := s.ctx.Err(); err != nil {
		return 0, err
	}
	return s.f.Read(p)
}

func (s contextReader) Seek(offset int64, whence int) (int64, error) { return s.f.Seek(offset, whence) }

// forget unpins the images of a removed file.
func (d *Dir) forget(ctx context.Context, file string) {
	before := d.records[file].Images
	delete(d.records, file)
	// Another file may be about to provide these names, so pods wait for its import, or for the end of this reconcile.
	for _, img := range before {
		d.pendingRefs[img.Ref] = true
	}
	d.unpin(ctx, before)
	d.log.Info("image archive was removed; its images may be garbage collected once unused", "file", file)
	// The files that have failed may have conflicted with the removed file, so they are retried.
	for name, s := range d.files {
		s.failures = 0
		s.retryAt = time.Time{}
		d.files[name] = s
	}
}

// unpin unpins the images whose names no archive provides.
func (d *Dir) unpin(ctx context.Context, images []image) {
	for _, ref := range unclaimed(images, d.records) {
		id, pinned, err := d.cfg.Runtime.Image(ctx, ref)
		if err == nil && id != "" && pinned {
			err = d.cfg.Runtime.Pin(ctx, ref, false)
		}
		if err != nil {
			d.log.Warn("cannot unpin image", "image", ref, "err", err)
		}
	}
}

// check ensures that a file's images are present and pinned. It does not replace an image that was
// later pulled under the same name.
func (d *Dir) check(ctx context.Context, file string) {
	replaced := false
	for _, img := range d.records[file].Images {
		id, pinned, err := d.cfg.Runtime.Image(ctx, img.Ref)
		if id != img.ID {
			replaced = true
		}
		switch {
		case err != nil:
			d.log.Debug("cannot check imported image", "image", img.Ref, "err", err)
			return // retry at the next check
		case id == "":
			d.log.Warn("an archive's image was removed; importing it again", "image", img.Ref, "file", file)
			d.load(ctx, file)
			return
		case !pinned:
			if err := d.cfg.Runtime.Pin(ctx, img.Ref, true); err != nil {
				d.log.Warn("cannot pin image", "image", img.Ref, "err", err)
			}
		}
	}

	// An import by an early release left out the digest references. Another import adds them, unless
	// it would overwrite an image that has been pulled since.
	lacksDigests := !d.records[file].Digests
	if lacksDigests && !replaced && d.files[file].failures == 0 {
		d.load(ctx, file)
	}
}

// setProblem records the problem of a file, or clears it if err is nil.
func (d *Dir) setProblem(file string, err error, hint shellword.Remedy) {
	old, had := d.problems[file]
	if err == nil {
		if had {
			d.log.Info("image archive problem resolved", "problem", old.String())
			delete(d.problems, file)
		}
		return
	}
	problem := manifest.Problem{
		File: filepath.Join(filepath.Base(d.cfg.Dir), file), Reason: manifest.ReasonImageArchive, Message: err.Error(), Hint: hint, Since: time.Now(),
	}
	if had && manifest.Identity(old) == manifest.Identity(problem) {
		return
	}
	d.problems[file] = problem
	d.log.Warn("invalid image archive; keeping its earlier images", "problem", problem.String())
}

// hint returns the remedy for an error.
func hint(err error) shellword.Remedy {
	var conflict *conflictError
	switch {
	case err == nil:
		return ""
	case errors.Is(err, ociimage.ErrNoName):
		return "save it by its full name, such as docker save registry.example/app:1, or name it: skopeo copy docker-archive:OLD.tar docker-archive:NEW.tar:registry.example/app:1"
	case errors.Is(err, ociimage.ErrIncomplete):
		return "copy it again; if it is still being copied, it will be imported when the copy finishes"
	case errors.As(err, &conflict):
		return "remove one of the two, or save one under another name"
	case errors.Is(err, errRuntime):
		return "the import will be retried; if the file is damaged, copy it again"
	default:
		return "save the image again with docker save, podman save or skopeo copy"
	}
}
