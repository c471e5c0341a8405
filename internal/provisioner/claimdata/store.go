package claimdata

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

const (
	// draftBytes and draftFiles are the amounts of change above which a [Draft] is uploaded before the
	// freeze. Smaller changes are cheaper to set aside during the freeze.
	draftBytes = 32 << 20
	draftFiles = 500
	// maxDrafts bounds the attempts to catch up with a volume that changes continually.
	maxDrafts = 3
)

// StoreConfig says where and how volumes are stored.
type StoreConfig struct {
	Repository Repository
	// WorkDir persists what the repository has of each volume. It may also receive changed files.
	WorkDir string
	// InPlace sets nothing aside, and so needs no space. The pods are frozen until the upload ends.
	InPlace bool
}

// Stored is the snapshot of a volume.
type Stored struct {
	Snapshot string
	// Time is the instant at which the volume had that content. The snapshot is older if nothing had changed.
	Time time.Time
	// Sample has some of the files, for [Session.CompareSample]. It is empty for a raw device, and in a Live pass.
	Sample treetar.Sample
}

// CheckFUSE returns an error if this host lacks FUSE. Store then acts as with [StoreConfig.InPlace].
func CheckFUSE() error { return treetar.CheckView() }

// An uploader is the [consumer] for a repository.
type uploader struct {
	*Session
	cfg StoreConfig
	// errView is why this host cannot mount a [treetar.View], or nil.
	errView    error
	jobs       map[*member]*job
	allowances map[diskID]*allowance
}

// A job is the progress of one member's upload.
type job struct {
	// baseline is the member's last snapshot, and in the end its new snapshot.
	baseline baseline
	// scanned lists the files before the freeze, and capture at its instant. A raw device has neither.
	scanned *treetar.Inventory
	capture *treetar.Capture
	// spool, if not nil, has what was set aside.
	spool *os.File
	space *allowance
}

// Store stores surveyed volumes in a repository, all as of one instant. It returns a result for each
// volume, or for none. Normally the pods are frozen only while local files are copied:
//
//  1. If much has changed since the last snapshot, a draft is uploaded while the pods run.
//  2. The pods are frozen, and the files that have changed since are set aside.
//  3. The pods are thawed, and a [treetar.View] of each volume is uploaded.
//
// If nothing has changed, nothing is frozen or uploaded.
func (s *Session) Store(ctx context.Context, volumes []*Volume, cfg StoreConfig) ([]Stored, error) {
	return whileResponding(ctx, s, volumes, func(ctx context.Context, s *Session, volumes []*Volume) ([]Stored, error) {
		return s.store(ctx, volumes, cfg)
	})
}

func (s *Session) store(ctx context.Context, volumes []*Volume, cfg StoreConfig) (stored []Stored, _ error) {
	instant := time.Now()
	g, err := s.newGroup(ctx, volumes)
	if err != nil {
		return nil, err
	}
	u := &uploader{Session: s, cfg: cfg, errView: treetar.CheckView(), jobs: map[*member]*job{}, allowances: map[diskID]*allowance{}}
	defer u.close()
	if u.errView != nil && s.agent != nil {
		s.progress.Step(fmt.Sprintf(`Warning: without FUSE, pods are frozen for the whole read of their volumes: %v: run "modprobe fuse"`, u.errView))
	}
	if err := g.each(ctx, u.catchUp); err != nil {
		return nil, err
	}

	if slices.ContainsFunc(g, u.hasChanged) {
		instant, err = s.readAtInstant(ctx, g, u)
		if err != nil {
			return nil, err
		}
	} else {
		s.progress.Detail(g.String() + ": unchanged since the last backup")
	}
	for _, m := range g {
		stored = append(stored, u.jobs[m].result(instant))
	}
	return stored, nil
}

func (j *job) result(instant time.Time) Stored {
	stored := Stored{Snapshot: j.baseline.Snapshot, Time: instant}
	switch {
	case j.capture != nil:
		stored.Sample = j.capture.Sample()
	case j.scanned != nil:
		stored.Sample = j.scanned.Sample()
	}
	return stored
}

// CompareSample returns an error if the sample of a snapshot, restored into dir, differs from the files of the
// volume that have not changed since.
func (s *Session) CompareSample(ctx context.Context, v *Volume, stored Stored, dir string) error {
	_, err := whileResponding(ctx, s, []*Volume{v}, func(ctx context.Context, s *Session, volumes []*Volume) (struct{}, error) {
		return struct{}{}, s.compareSample(ctx, volumes[0], stored, dir)
	})
	if errors.Is(err, errAbandoned) {
		return nil // A volume that does not respond says nothing about its snapshot.
	}
	return err
}

func (s *Session) compareSample(ctx context.Context, v *Volume, stored Stored, dir string) error {
	m := &member{Volume: v}
	if s.recheck(ctx, m) != nil {
		return nil // a volume that is gone says nothing about its snapshot
	}
	return s.withTree(ctx, m, func(tree treetar.Tree) error { return stored.Sample.Compare(tree.Dir, dir) })
}

func (u *uploader) close() {
	for _, j := range u.jobs {
		if j.spool != nil {
			j.spool.Close()
		}
	}
}

func (u *uploader) hasChanged(m *member) bool {
	j := u.jobs[m]
	return m.Kind == Block || !j.baseline.matches(j.scanned)
}

// catchUp scans a volume, and uploads drafts until little is left that the repository lacks.
func (u *uploader) catchUp(ctx context.Context, m *member) error {
	j := &job{baseline: u.cfg.loadBaseline(ctx, m.Volume), space: &allowance{}}
	u.jobs[m] = j
	if m.Kind == Block {
		return nil
	}
	for drafts := 0; ; drafts++ {
		if err := u.scan(ctx, m, j); err != nil {
			return err
		}
		// Files that are being written are not counted, because a draft omits them.
		changes := j.scanned.Changes(j.baseline.Scanned).Settled
		if drafts == maxDrafts || (changes.Space <= draftBytes && changes.Files <= draftFiles && !j.baseline.Incomplete) {
			return nil
		}

		u.progress.Detail(m.Claim + ": uploading its changes")
		draft := Upload{Volume: m.Volume, Pass: Draft, Parent: j.baseline.Snapshot}
		if u.errView != nil {
			// This draft spares the freeze most of the upload. It is no parent, because nothing has verified it.
			_, err := u.uploadDirectory(ctx, u.cfg.Repository, m, draft)
			return err
		}
		snapshot, err := u.uploadView(ctx, m, j.scanned.Settled(j.baseline.Scanned), draft)
		if err != nil {
			return err
		}
		j.baseline = baseline{Snapshot: snapshot, Scanned: j.scanned.Started}
		u.cfg.saveBaseline(ctx, m.Volume, j.baseline)
	}
}

func (u *uploader) scan(ctx context.Context, m *member, j *job) error {
	return u.withTree(ctx, m, func(tree treetar.Tree) (err error) {
		j.scanned, err = treetar.Scan(ctx, tree, j.scanned)
		if err != nil {
			return err
		}
		return m.describe(j.scanned, tree.Dir)
	})
}

// describe records what a restore must know about the files of a volume, whose top is dir.
func (v *Volume) describe(files *treetar.Inventory, dir string) error {
	top, err := treetar.ReadAttributes(dir)
	if err != nil {
		return err
	}
	v.Top = &top
	v.Usage = files.Usage()
	v.Bytes = v.Usage.Space
	return nil
}

// read stores the snapshot of a volume.
func (u *uploader) read(ctx context.Context, m *member) (err error) {
	j := u.jobs[m]
	if m.Kind == Block {
		u.progress.Detail(m.Claim + ": uploading its changes")
		j.baseline.Snapshot, err = u.uploadDevice(ctx, u.cfg.Repository, m.source(), Upload{Volume: m.Volume, Pass: Final})
		return err
	}
	if u.errView != nil && m.copy == "" {
		// The files of a frozen volume settle; see below.
		retry.Sleep(ctx, treetar.SettleTime)
		if err := u.scan(ctx, m, j); err != nil {
			return err
		}
	}
	if j.capture == nil {
		if err := u.capture(ctx, m, j); err != nil {
			return err
		}
	}
	if j.baseline.matches(&j.capture.Inventory) {
		return nil
	}

	u.progress.Detail(m.Claim + ": uploading its changes")
	// The kubelet creates an empty file in the place of a lost one.
	isEmpty := !j.capture.HasFiles() || (m.Kind == File && !j.capture.HasContent())
	final := Upload{Volume: m.Volume, Pass: Final, Parent: j.baseline.Snapshot, Empty: isEmpty}
	next := baseline{Scanned: j.capture.Started, Digest: j.capture.Digest()}
	if u.errView == nil {
		next.Snapshot, err = u.uploadView(ctx, m, j.capture, final)
	} else {
		next.Snapshot, err = u.uploadDirectory(ctx, u.cfg.Repository, m, final)
	}
	if errors.Is(err, ErrIncomplete) {
		u.cfg.saveBaseline(ctx, m.Volume, baseline{Snapshot: j.baseline.Snapshot, Incomplete: true})
	}
	if err != nil {
		return err
	}

	j.baseline = next
	// Without a view, the snapshot is a safe parent only if all of its files were settled.
	if u.errView == nil || next.Digest != "" {
		u.cfg.saveBaseline(ctx, m.Volume, next)
	}
	return nil
}

func (u *uploader) uploadView(ctx context.Context, m *member, files *treetar.Capture, upload Upload) (snapshot string, _ error) {
	err := u.withTree(ctx, m, func(tree treetar.Tree) error {
		view, err := files.View(tree.Dir)
		if err != nil {
			return err
		}
		upload.Mount = view.Mount
		upload.Progress = u.advance
		u.progress.Begin(m.Claim, m.Bytes)
		snapshot, err = u.cfg.Repository.Upload(ctx, upload)
		return errors.Join(err, view.Close())
	})
	return snapshot, err
}
