package backup

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// WithRepository runs use with the backup in a repository that a query selects.
func WithRepository(ctx context.Context, settings nodeconfig.Backups, q catalog.Query, progress claimdata.Progress, use func(Source) error) error {
	client, err := newRestic(settings, restic.Config{})
	if err != nil {
		return err
	}
	progress.Step("opening the repository " + settings.Repository)
	content, err := readCatalog(ctx, client)
	if err != nil {
		return fmt.Errorf("open the repository: %w", err)
	}

	run, incomplete, err := content.Choose(q)
	if err != nil {
		return err
	}
	for _, r := range incomplete {
		progress.Step("Warning: passing over the backup of " + catalog.FormatTime(r.Time) + ", because the repository lacks some of its snapshots")
	}
	for _, p := range run.Parts {
		isRestored := len(q.Claims) == 0 || slices.Contains(q.Claims, p.Name)
		if isRestored {
			noteLostData(content, run, p, progress)
		}
	}

	// The root directory may not exist yet, and a dry run must not create it.
	return withState(ctx, client, run, os.TempDir(), func(source Source) error {
		source.remote = &remote{restic: client, settings: settings, run: run}
		return use(source)
	})
}

// noteLostData points out an earlier backup of a part, if the operator's data may be only in that backup.
func noteLostData(content *catalog.Catalog, run catalog.Run, p catalog.Part, progress claimdata.Progress) {
	if content.IsEmpty(p.Snapshot) {
		progress.Step(p.Name + ": it was empty at this backup; --at selects an earlier one")
	}
	if earlier := content.Superseded(run, p); len(earlier) > 0 {
		progress.Step(fmt.Sprintf("%s: its data was restored, moved or lost before this backup; --at %s selects the last backup before that",
			p.Name, catalog.FormatTime(earlier[0].Time)))
	}
}

// Selected returns the node and the time of a backup that WithRepository has selected.
func (s Source) Selected() (node string, at time.Time) { return s.remote.run.Node, s.remote.run.Time }

// withState downloads the archive of a run's state into a temporary file in dir, and runs use with that
// file. A run is one scheduled backup; see [catalog.Run].
func withState(ctx context.Context, client *restic.Client, run catalog.Run, dir string, use func(Source) error) (err error) {
	file, err := newTempFile(dir, reserve{})
	if err != nil {
		return err
	}
	defer file.Close()
	// The file is unlinked at once. It will contain the node's keys, so not even a killed command may leave it
	// behind.
	if err := os.Remove(file.Name()); err != nil {
		return err
	}
	if err := client.Dump(ctx, run.ID, catalog.StatePath, file.File); err != nil {
		return fmt.Errorf("read the backup of %s: %w", catalog.FormatTime(run.Time), err)
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return use(Source{Input: file.File})
}

// A remote is the repository that has the data of a backup's volumes.
type remote struct {
	restic   *restic.Client
	settings nodeconfig.Backups
	run      catalog.Run
}

func (r *remote) name() string {
	return fmt.Sprintf("the backup of node %s of %s", r.run.Hostname, catalog.FormatTime(r.run.Time))
}

// A remoteSource restores the volumes of a backup from its repository. It implements
// [claimdata.Extractor].
type remoteSource struct {
	*remote
	index    Index
	progress claimdata.Progress
	// dumps are the processes that stream raw devices, and pipes their outputs.
	dumps sync.WaitGroup
	pipes []*io.PipeReader
}

func (s *remoteSource) Top(claim string) claimdata.Attributes { return *s.index.part(claim).Volume.Top }

func (s *remoteSource) Extract(ctx context.Context, claim, dir string, progress func(int64)) error {
	s.progress.Step(claim + ": restoring its data")
	return s.restic.Restore(ctx, s.index.part(claim).Snapshot, catalog.VolumePath(claim), dir, progress)
}

// Volume returns the image of a raw device.
func (s *remoteSource) Volume(ctx context.Context, claim string) (claimdata.Stream, error) {
	s.progress.Step(claim + ": restoring its data")
	part := s.index.part(claim)
	content, w := io.Pipe()
	s.pipes = append(s.pipes, content)
	s.dumps.Go(func() { w.CloseWithError(s.restic.Dump(ctx, part.Snapshot, part.path(), w)) })

	header := &tar.Header{Typeflag: tar.TypeReg, Name: claimdata.ImageName, Size: part.Volume.Usage.Space}
	return &imageStream{Reader: content, header: header}, nil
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
	part := s.index.part(claim)
	s.progress.Step(claim + ": verifying its data")
	s.progress.Begin(claim, part.Volume.Bytes)
	if err := s.restic.Dump(ctx, part.Snapshot, part.path(), progressWriter{s.progress}); err != nil {
		return fmt.Errorf("claim %s: %w", claim, err)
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
	io.Reader
	header *tar.Header // nil once Next has returned it
}

func (s *imageStream) Next() (*tar.Header, error) {
	if h := s.header; h != nil {
		s.header = nil
		return h, nil
	}
	rest, err := io.Copy(io.Discard, s.Reader)
	switch {
	case err != nil:
		return nil, err
	case rest > 0:
		return nil, fmt.Errorf("%w: the image is longer than its index says", ErrDamaged)
	default:
		return nil, io.EOF
	}
}

// noteOlderParts names the volumes that a run could not read, and has carried over from an earlier run.
func noteOlderParts(index Index, progress claimdata.Progress) {
	for _, p := range index.Parts {
		if p.Volume != nil && p.IsCarriedOver {
			progress.Step(fmt.Sprintf("Warning: %s could not be read at this backup, so its data is as of %s", p.Name, p.Time.Local().Format(time.DateTime)))
		}
	}
}

// stageImages downloads the backup's images, which the agent loads at its next start.
func (r *restoration) stageImages(ctx context.Context) (err error) {
	part := r.backup.part(catalog.ImagesName)
	if r.remote == nil || part == nil {
		return nil
	}
	r.Progress.Step("reading the images that were loaded")
	if r.DryRun {
		return r.remote.restic.Dump(ctx, part.Snapshot, catalog.ImagesPath, io.Discard)
	}
	file, err := os.OpenFile(r.stage.Path(instance.RestoredImages), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	return r.remote.restic.Dump(ctx, part.Snapshot, catalog.ImagesPath, file)
}

// restoreHostPaths fills the host directories of the backup that are missing or empty. A directory with
// files may belong to the host's system by now, so it is never replaced.
func (r *restoration) restoreHostPaths(ctx context.Context, session *claimdata.Session, source claimdata.Source) error {
	for _, p := range r.backup.Parts {
		if r.remote == nil || !p.isHostPath() {
			continue
		}
		err := r.restoreHostPath(ctx, session, source, p.Volume)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			left := LeftHostPath{Path: p.Name, Snapshot: fmt.Sprintf("%.8s:%s", p.Snapshot, p.path()), Cause: err}
			r.done.LeftHostPaths = append(r.done.LeftHostPaths, left)
		}
	}
	return nil
}

// restoreHostPath fills one host directory. It returns an error if the directory has files.
func (r *restoration) restoreHostPath(ctx context.Context, session *claimdata.Session, source claimdata.Source, v *claimdata.Volume) error {
	target := claimdata.Target{Volume: v, Need: needOf(v)}
	plan, err := session.Plan(ctx, []claimdata.Target{target}, claimdata.PlanOptions{Conflict: claimdata.Preserve, IgnoreOwnPods: true})
	if err != nil {
		return err
	}
	if len(plan.Claims(claimdata.Leave)) > 0 {
		return errors.New("it has files on this host")
	}

	announce(r.Progress, plan, r.DryRun)
	if r.DryRun {
		return nil
	}
	return plan.Apply(ctx, source)
}

// A LeftHostPath is a host directory that a restore has not filled.
type LeftHostPath struct {
	Path     string
	Snapshot string // the argument of "restic restore" for its files
	Cause    error
}
