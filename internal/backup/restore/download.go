package restore

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// withRemote runs use with a repository that is only read. Without a cache, restic would fetch each
// directory by itself. The cache is encrypted like the repository.
func withRemote(ctx context.Context, settings nodeconfig.Backups, warn func(string), use func(*remote) error) (err error) {
	cache, err := os.MkdirTemp("", "holdfast-restore-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, filetree.Remove(cache)) }()

	r := &remote{settings: settings}
	r.restic, err = repository.NewClient(settings, restic.Config{CacheDir: cache})
	if err != nil {
		return err
	}
	snapshots, unreadable, err := r.restic.Snapshots(ctx, catalog.Tag)
	if err != nil {
		return errOpen(settings, err)
	}
	for _, id := range unreadable {
		warn(fmt.Sprintf("Warning: passing over the unreadable file snapshots/%s, which may belong to the newest backup", id))
	}
	r.catalog = catalog.New(snapshots)

	err = use(r)
	if nested, ok := errors.AsType[*catalog.NestedError](err); ok {
		return r.explainNested(ctx, nested)
	}
	if kind, _ := restic.CorruptFile(err); kind == "index" {
		return fmt.Errorf(`%w: run restic's "repair index --no-cache", which loses nothing, and restore again`, err)
	}
	return err
}

func errOpen(settings nodeconfig.Backups, err error) error {
	if dir := settings.Dir(); dir != "" && errors.Is(err, restic.ErrNoRepository) {
		return fmt.Errorf("open the repository: %w: mount the disk of %s, or check the path", err, dir)
	}
	return fmt.Errorf("open the repository: %w", err)
}

// ListRepository returns the backups in a repository that match a query.
func ListRepository(ctx context.Context, settings nodeconfig.Backups, q catalog.Query, warn func(string)) (entries []catalog.Entry, err error) {
	err = withRemote(ctx, settings, warn, func(r *remote) error {
		if q.AnyClaim {
			all, err := r.catalog.List(catalog.Query{Node: q.Node})
			if err != nil {
				return err
			}
			q.Claims = slices.Concat(q.Claims, formerPaths(ctx, all, q.Claims))
		}
		entries, err = r.catalog.List(q)
		return err
	})
	return entries, err
}

// linkTimeout bounds the resolution of a path, whose server may hang.
const linkTimeout = 2 * time.Second

// formerPaths returns the other host directories in backups that lead to one of some volumes, as a symlink does
// whose target has taken its place in a manifest.
func formerPaths(ctx context.Context, backups []catalog.Entry, volumes []string) []string {
	others := sets.New[string]()
	for _, e := range backups {
		others.Insert(e.Volumes...)
	}

	var calls fscall.Tracker
	return slices.DeleteFunc(sets.List(others.Delete(volumes...)), func(name string) bool {
		if !filepath.IsAbs(name) {
			return true
		}
		target, err := fscall.Do(ctx, &calls, name, linkTimeout, func() (string, error) { return filepath.EvalSymlinks(name) })
		return err != nil || !slices.Contains(volumes, target)
	})
}

// WithRepository runs use with the backup in a repository that a query selects. If use succeeds although
// some data was not restored, the error names that data; see [Source.Partial]. Damage to the repository becomes a
// problem of the node in root, if there is one.
func WithRepository(ctx context.Context, root string, settings nodeconfig.Backups, q catalog.Query, progress claimdata.Progress, use func(Source) error) error {
	progress.Step("opening the repository " + settings.Repository)
	return withRemote(ctx, settings, progress.Step, func(r *remote) error {
		if err := r.choose(q, progress); err != nil {
			return err
		}
		hasState := false
		// The root directory may not exist yet, and a dry run must not create it.
		err := repository.WithState(ctx, r.restic, r.run, os.TempDir(), func(source archive.Source) error {
			hasState = true
			source.Description = r.name()
			return use(Source{Source: source, remote: r})
		})
		if failure, ok := errors.AsType[*restic.Error](err); ok && failure.Cause == nil && !hasState {
			r.noteDamage("the node's state", err)
		}
		if err := r.recordDamage(ctx, root); err != nil {
			progress.Step(fmt.Sprintf("Warning: cannot record the damage to the repository: %v", err))
		}
		if err != nil || len(r.losses) == 0 {
			return err
		}
		return fmt.Errorf("the restore is incomplete, because the repository cannot provide:\n%s", strings.Join(r.losses, "\n"))
	})
}

func (r *remote) choose(q catalog.Query, progress claimdata.Progress) error {
	run, incomplete, err := r.catalog.Choose(q)
	if err != nil {
		return err
	}
	for _, newer := range incomplete {
		progress.Step("Warning: passing over the backup of " + catalog.FormatTime(newer.Time) + ", because the repository lacks some of its snapshots")
	}
	var notes []volumeNote
	for _, p := range run.Parts {
		isRestored := len(q.Claims) == 0 || slices.Contains(q.Claims, p.Name)
		if isRestored {
			notes = append(notes, lostDataNotes(r.catalog, run, p)...)
		}
	}
	printNotes(progress, notes)
	r.run = run
	return nil
}

// lostDataNotes points out an earlier backup of a part, if the operator's data may be only in that backup.
func lostDataNotes(content *catalog.Catalog, run catalog.Run, p catalog.Part) (notes []volumeNote) {
	if content.IsEmpty(p.Snapshot) {
		notes = append(notes, volumeNote{p.Name, "it was empty at this backup; --at selects an earlier one"})
	}
	if earlier := content.Superseded(run, p); len(earlier) > 0 {
		text := fmt.Sprintf("the volume was restored, moved or emptied before this backup; --at %s selects the last backup before that", catalog.FormatTime(earlier[0].Time))
		notes = append(notes, volumeNote{p.Name, text})
	}
	return notes
}

// Selected returns the node and the time of a backup that WithRepository has selected.
func (s Source) Selected() (node string, at time.Time) { return s.remote.run.Node, s.remote.run.Time }

// A remote is the repository that has the data of a backup's volumes.
type remote struct {
	restic   *restic.Client
	settings nodeconfig.Backups
	catalog  *catalog.Catalog
	run      catalog.Run
	// losses describes the data that was not restored.
	losses []string
	// damage is the first damage that the restore has found in the repository, or nil.
	damage error
}

func (r *remote) name() string {
	return fmt.Sprintf("the backup of node %s of %s", r.run.Hostname, catalog.FormatTime(r.run.Time))
}

// A remoteSource restores the volumes of a backup from its repository. It implements
// [claimdata.Extractor].
type remoteSource struct {
	*remote
	selectedPaths
	index    archive.Index
	partial  bool // see [Source.Partial]
	progress claimdata.Progress
	// dumps are the processes that stream raw devices, and pipes their outputs.
	dumps sync.WaitGroup
	pipes []*io.PipeReader
}

func (s *remoteSource) Top(claim string) claimdata.Attributes { return *s.index.Part(claim).Volume.Top }

func (s *remoteSource) measure(ctx context.Context, claim string, only []string) (found []string, usage claimdata.Usage, _ error) {
	part := s.index.Part(claim)
	if part.Volume.Kind == claimdata.Block {
		return only, usage, nil
	}
	inodes := sets.New[uint64]()
	err := s.restic.List(ctx, part.ResticSnapshot, pathsIn(part, only), func(node restic.Node) {
		if relative := strings.TrimPrefix(node.Path, part.Path()+"/"); slices.Contains(only, relative) {
			found = append(found, relative)
		}
		if inodes.Has(node.Inode) {
			node.Size = 0 // It is a hard link.
		}
		inodes.Insert(node.Inode)
		usage.Add(node.Size, node.Type == "dir")
	})
	// restic's sizes include holes.
	usage.Space = min(usage.Space, s.index.Target(part.Volume).Need.Space)
	return found, usage, err
}

// pathsIn returns where some relative paths of a part are in its restic snapshot. Without any, it returns the part's own path.
func pathsIn(part *archive.Part, only []string) (paths []string) {
	if len(only) == 0 {
		return []string{part.Path()}
	}
	for _, relative := range only {
		paths = append(paths, part.Path()+"/"+relative)
	}
	return paths
}

func (s *remoteSource) Extract(ctx context.Context, claim, dir string, progress func(int64)) error {
	s.progress.Detail(claim + ": restoring its data")
	part := s.index.Part(claim)
	if err := s.checkUnrepaired(ctx, part); err != nil {
		return err
	}
	err := s.restic.Restore(ctx, restic.Restore{Snapshot: part.ResticSnapshot, Path: part.Path(), Target: dir, Only: s.selectedPaths[claim], Progress: progress})
	if unreadable, ok := errors.AsType[*restic.UnreadableError](err); ok {
		return s.salvage(claim, dir, unreadable)
	}
	if restic.IsUnknownBlob(err) {
		s.noteDamage(claim, err)
		return fmt.Errorf(`%w: the repository has lost data: run restic's "repair snapshots --forget", and then restore with --partial`, err)
	}
	return err
}

// Volume returns the image of a raw device.
func (s *remoteSource) Volume(ctx context.Context, claim string) (claimdata.Stream, error) {
	s.progress.Detail(claim + ": restoring its data")
	part := s.index.Part(claim)
	content, w := io.Pipe()
	s.pipes = append(s.pipes, content)
	dump := func() { w.CloseWithError(s.restic.Dump(ctx, part.ResticSnapshot, part.Path(), w)) }

	header := &tar.Header{Typeflag: tar.TypeReg, Name: claimdata.ImageName, Size: part.Volume.Usage.Space}
	return &imageStream{content: content, start: sync.OnceFunc(func() { s.dumps.Go(dump) }), header: header}, nil
}

// Finish has nothing to check, because restic authenticates all that it reads.
func (*remoteSource) Finish(context.Context) error { return nil }

func (s *remoteSource) Verify(ctx context.Context, claims []string) error {
	for _, claim := range claims {
		if err := s.verify(ctx, claim); err != nil {
			return err
		}
	}
	return nil
}

func (s *remoteSource) verify(ctx context.Context, claim string) error {
	part := s.index.Part(claim)
	s.progress.Detail(claim + ": verifying its data")
	s.progress.Begin(claim, part.Volume.Bytes)
	err := s.checkUnrepaired(ctx, part)
	if err == nil {
		err = s.dump(ctx, part, progressWriter{s.progress})
	}
	if err != nil {
		return fmt.Errorf("%s: %w", part.Volume.Label(), err)
	}
	return nil
}

func (s *remoteSource) Close() {
	for _, pipe := range s.pipes {
		_ = pipe.Close() // it never fails
	}
	s.dumps.Wait()
}

// A progressWriter counts what it discards.
type progressWriter struct{ progress claimdata.Progress }

func (w progressWriter) Write(p []byte) (int, error) {
	w.progress.Add(int64(len(p)))
	return len(p), nil
}

// An imageStream presents the image of a raw device as a [claimdata.Stream] with a single file.
type imageStream struct {
	content io.Reader
	// start starts restic, at the first Read. Until then the caller opens and closes the device exclusively. A
	// process that started meanwhile would inherit the descriptor for a moment, and the next open would fail.
	start  func()
	header *tar.Header // nil once Next has returned it
}

func (s *imageStream) Read(p []byte) (int, error) {
	s.start()
	return s.content.Read(p)
}

func (s *imageStream) Next() (*tar.Header, error) {
	if h := s.header; h != nil {
		s.header = nil
		return h, nil
	}
	rest, err := io.Copy(io.Discard, s)
	switch {
	case err != nil:
		return nil, err
	case rest > 0:
		return nil, fmt.Errorf("%w: the image is longer than its index says", archive.ErrDamaged)
	default:
		return nil, io.EOF
	}
}

// noteOlderParts names the volumes that a run could not read, and has carried over from an earlier run.
func noteOlderParts(index archive.Index, claims archive.Selection, progress claimdata.Progress) {
	for _, p := range index.Parts {
		if p.Volume != nil && p.IsCarriedOver && claims.Has(p.Name) {
			progress.Step("Warning: " + p.Name + " could not be read at this backup, so its data is from an earlier backup")
		}
	}
}

// stageImages downloads the backup's images, which the agent loads at its next start.
func (r *restoration) stageImages(ctx context.Context) (err error) {
	part := r.backup.Part(catalog.ImagesName)
	if r.remote == nil || part == nil {
		return nil
	}
	r.Progress.Detail("reading the images that were loaded")
	source := &remoteSource{remote: r.remote, partial: r.Partial}
	losses := len(source.losses)
	if err := source.checkUnrepaired(ctx, part); err != nil {
		return err
	}
	if r.DryRun {
		return source.dump(ctx, part, io.Discard)
	}

	file, err := os.OpenFile(r.stage.Path(instance.RestoredImages), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	if err := source.dump(ctx, part, file); err != nil || len(source.losses) == losses {
		return err
	}
	return os.Remove(file.Name()) // The runtime cannot load a part of an archive.
}
