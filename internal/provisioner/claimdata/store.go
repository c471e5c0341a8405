package claimdata

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

const (
	// draftBytes and draftFiles are the amounts of change above which a [Draft] is uploaded before the
	// freeze. Smaller changes are cheaper to set aside during the freeze.
	draftBytes = 32 << 20
	draftFiles = 500
	// maxDrafts bounds the attempts to catch up with a volume that changes continually.
	maxDrafts = 3
)

// ErrNoSpace is matched by the error for a volume whose changed files cannot be set aside.
var ErrNoSpace = errors.New("there is no space to set its changed files aside")

// StoreConfig says where volumes are stored.
type StoreConfig struct {
	Repository Repository
	// WorkDir persists what the repository has of each volume. It also receives the changed files of the
	// volumes that have no pool on their disk.
	WorkDir string
}

// Stored is the snapshot of a volume.
type Stored struct {
	Snapshot string
	// Time is the instant at which the volume had that content. The snapshot is older if nothing had changed.
	Time time.Time
}

// A member is one of the volumes that are stored as of one instant.
type member struct {
	*Volume
	at       place
	baseline baseline
	// scanned lists the volume's files as of the last scan before the freeze. It is nil for a raw device.
	scanned *treetar.Inventory

	// scratch receives the files that are set aside: the changed files, which are copied during the
	// freeze and uploaded after it.
	scratch *scratch
	budget  int64 // the bytes that may be copied into scratch
	// capture describes the volume at the instant of the freeze. It is nil for a raw device.
	capture *treetar.Capture
}

// Store stores surveyed volumes in a repository, all as of one instant. It returns a result for each
// volume, or for none. The pods are frozen only while local files are copied:
//
//  1. If much has changed since the last snapshot, a draft is uploaded while the pods run.
//  2. The pods are frozen, and the files that the repository still lacks are set aside, by reflinks where
//     possible. A btrfs snapshot takes the place of the freeze.
//  3. The pods are thawed, and an outline of each volume is uploaded, which has the content of only those files.
//
// If nothing has changed, nothing is frozen or uploaded.
func (s *Session) Store(ctx context.Context, volumes []*Volume, cfg StoreConfig) (stored []Stored, err error) {
	began := time.Now()
	var members []*member
	defer func() {
		for _, m := range members {
			if m.scratch != nil {
				err = errors.Join(err, m.scratch.remove())
			}
		}
	}()

	for _, v := range volumes {
		m := &member{Volume: v, baseline: cfg.loadBaseline(v)}
		members = append(members, m)
		if err := s.catchUp(ctx, m, cfg); err != nil {
			return nil, withClaimName(members, m, err)
		}
	}

	for _, m := range members {
		if m.scanned != nil && m.baseline.matches(m.scanned) {
			stored = append(stored, Stored{m.baseline.Snapshot, began})
		}
	}
	if len(stored) == len(members) {
		s.progress.Step(namesOf(members) + ": unchanged since the last backup")
		return stored, nil
	}

	for _, m := range members {
		if err := s.prepareScratch(ctx, m, cfg); err != nil {
			return nil, withClaimName(members, m, err)
		}
	}
	instant, err := s.captureAll(ctx, members)
	if err != nil {
		return nil, err
	}

	stored = nil
	for _, m := range members {
		snapshot, err := s.uploadCapture(ctx, m, cfg)
		if err != nil {
			return nil, withClaimName(members, m, err)
		}
		stored = append(stored, Stored{snapshot, instant})
	}
	return stored, nil
}

// matches reports whether the snapshot of a baseline has exactly the files of an inventory.
func (b baseline) matches(files *treetar.Inventory) bool {
	return b.Digest != "" && b.Digest == files.Digest()
}

// withClaimName adds the claim of the member m to its error, unless m is the only member.
func withClaimName(members []*member, m *member, err error) error {
	if len(members) == 1 {
		return err
	}
	return fmt.Errorf("claim %s: %w", m.Claim, err)
}

func namesOf(members []*member) string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.Claim
	}
	return strings.Join(names, ", ")
}

// catchUp scans a volume, and uploads drafts until little is left that the repository lacks.
func (s *Session) catchUp(ctx context.Context, m *member, cfg StoreConfig) (err error) {
	m.at, err = s.locate(ctx, m.Volume)
	if err != nil || m.Kind == Block {
		return err
	}
	for drafts := 0; ; drafts++ {
		err := withTree(ctx, m, func(tree treetar.Tree) (err error) {
			m.scanned, err = treetar.Scan(ctx, tree)
			if err != nil {
				return err
			}
			return m.describe(m.scanned, tree.Dir)
		})
		if err != nil {
			return err
		}
		// Files that are being written are not counted, because a draft would not capture them.
		missing := m.scanned.Compare(m.baseline.Ledger)
		if !isLargeChange(missing.Settled) || drafts == maxDrafts {
			return nil
		}
		if isLargeChange(missing.Disguised) {
			// Many files changed without a new modification time, as after chown -R. Without a baseline the
			// draft reads them all.
			m.baseline = baseline{}
		}
		if err := s.uploadDraft(ctx, m, cfg); err != nil {
			return err
		}
	}
}

func isLargeChange(u Usage) bool { return u.Space > draftBytes || u.Files > draftFiles }

// withTree runs use with the files of a volume.
func withTree(ctx context.Context, m *member, use func(treetar.Tree) error) error {
	filesystem, err := openFilesystem(ctx, m.Volume, m.at.path, false)
	if err != nil {
		return err
	}
	defer filesystem.close()
	return use(treetar.Tree{Dir: filesystem.dir, Foreign: m.omittedPaths})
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

func (s *Session) uploadDraft(ctx context.Context, m *member, cfg StoreConfig) error {
	s.progress.Step(m.Claim + ": uploading while its pods run")
	snapshot, err := s.uploadInUse(ctx, cfg.Repository, m.at.path, Upload{Volume: m.Volume, Pass: Draft, Parent: m.baseline.Snapshot})
	if err != nil {
		return err
	}
	ledger, err := m.scanned.LedgerOfCopy(m.baseline.Ledger, func(visit func(CopiedFile)) error {
		return cfg.Repository.List(ctx, m.Volume, snapshot, visit)
	})
	if err != nil {
		return err
	}
	m.baseline = baseline{Snapshot: snapshot, Ledger: ledger}
	cfg.saveBaseline(m.Volume, m.baseline)
	return nil
}

// prepareScratch creates the directory for the changed files of a volume. It fails before any pod is
// frozen if those files are known not to fit.
func (s *Session) prepareScratch(ctx context.Context, m *member, cfg StoreConfig) (err error) {
	dir := s.scratchParent(m, cfg)
	m.budget, err = s.SpareSpace(dir)
	if err != nil {
		return err
	}
	m.scratch, err = s.newScratch(ctx, dirpool.Pool(dir))
	if errors.Is(err, unix.ENOSPC) {
		return fmt.Errorf("%w: %w", ErrNoSpace, err)
	}
	if err != nil {
		return err
	}

	var need int64
	switch {
	case m.Kind == Block:
		need, err = deviceSize(m.at.path)
		if err != nil {
			return err
		}
	case !m.scratch.canClone(m.at.path):
		need = m.scanned.Compare(m.baseline.Ledger).All.Space
	}

	if need > m.budget {
		return fmt.Errorf("%w: they have %sB, and %s can spare %sB", ErrNoSpace, units.Size(need), dir, units.Size(m.budget))
	}
	return nil
}

// scratchParent returns the directory in which to create the scratch directory of a volume. It prefers
// a pool on the volume's disk, where reflinks may work.
func (s *Session) scratchParent(m *member, cfg StoreConfig) string {
	if m.Kind == Directory {
		return string(m.at.pool)
	}
	own, err := diskOf(m.at.path)
	if err != nil {
		return cfg.WorkDir
	}
	for _, pool := range s.poolsNear(m.at.path) {
		other, err := diskOf(string(pool))
		// For a pool that does not exist, diskOf describes an ancestor.
		exists := other.dir == string(pool)
		isOnSameDisk := err == nil && other.id == own.id
		if exists && isOnSameDisk && s.checkPool(pool) == nil {
			return string(pool)
		}
	}
	return cfg.WorkDir
}

// SpareSpace returns the bytes that temporary files may take in dir, so that the node neither evicts
// pods nor erases deleted volumes.
func (g *Gate) SpareSpace(dir string) (int64, error) {
	d, err := diskOf(dir)
	if err != nil {
		return 0, err
	}
	margin := d.size / 100
	if reserve, hasTrash := g.trashReserve(d); hasTrash {
		return max(d.available-reserve-margin, 0), nil
	}
	threshold := d.size / 10
	if g.cfg.EvictionThreshold != nil {
		threshold = g.cfg.EvictionThreshold(d.size)
	}
	// A disk that is nearly full still gets a backup of small changes.
	const smallChanges = 32 << 20
	spare := d.available - threshold - margin
	minimum := min(d.available/4, smallChanges)
	return max(spare, minimum), nil
}

// captureAll sets the changed files of all members aside, and returns the instant of the capture.
func (s *Session) captureAll(ctx context.Context, members []*member) (instant time.Time, _ error) {
	first := members[0]
	mayUseSnapshot := len(members) == 1 && first.Kind == Directory && !first.hasSubvolumes
	if mayUseSnapshot && first.scratch.snapshot(first.at.path) == nil {
		s.progress.Step(first.Claim + ": reading a btrfs snapshot; its pods keep running")
		instant = time.Now()
		_, err := s.captureTree(ctx, first, treetar.Tree{Dir: first.scratch.data(), Foreign: first.omittedPaths})
		return instant, err
	}

	var request FreezeRequest
	for _, m := range members {
		r, err := s.freezeRequest(m.Volume, m.at)
		if err != nil {
			return instant, withClaimName(members, m, err)
		}
		request.Claims = append(request.Claims, r.Claims...)
		request.Pods = append(request.Pods, r.Pods...)
	}

	err := s.freeze(ctx, request, namesOf(members), "while the changed files are set aside", func(ctx context.Context) error {
		instant = time.Now()
		var copied int64
		for _, m := range members {
			m.budget -= copied // the members may share a disk
			bytes, err := s.captureFrozen(ctx, m)
			if err != nil {
				return withClaimName(members, m, err)
			}
			copied += bytes
		}
		return nil
	})
	return instant, err
}

// captureFrozen repeats the checks of a volume, which a restore may have changed during a draft, and
// captures it.
func (s *Session) captureFrozen(ctx context.Context, m *member) (copied int64, err error) {
	m.at, err = s.locate(ctx, m.Volume)
	if err != nil {
		return 0, err
	}
	if err := s.checkWritten(m.Volume); err != nil {
		return 0, err
	}
	if m.Kind == Block {
		return s.copyDevice(ctx, m)
	}

	err = withTree(ctx, m, func(tree treetar.Tree) error {
		if treetar.IsCommitted(tree.Dir) && !treetar.HasLegacyStage(tree.Dir) {
			return errors.New("a restore of it was interrupted during the backup")
		}
		copied, err = s.captureTree(ctx, m, tree)
		return err
	})
	return copied, err
}

func (s *Session) captureTree(ctx context.Context, m *member, tree treetar.Tree) (copied int64, err error) {
	aside := filepath.Join(m.scratch.lock.Name(), "changed")
	if err := os.Mkdir(aside, 0o700); err != nil {
		return 0, err
	}
	m.capture, err = treetar.NewCapture(ctx, tree, treetar.CaptureConfig{
		Scanned:  m.scanned,
		Earlier:  m.baseline.Ledger,
		Dir:      aside,
		Budget:   m.budget,
		Progress: func() { s.activity.Add(1) },
	})
	if errors.Is(err, treetar.ErrOverBudget) || errors.Is(err, unix.ENOSPC) {
		return 0, fmt.Errorf("%w: %s can spare %sB", ErrNoSpace, filepath.Dir(m.scratch.lock.Name()), units.Size(max(m.budget, 0)))
	}
	if err != nil {
		return 0, err
	}
	return m.capture.Copied, m.describe(&m.capture.Inventory, tree.Dir)
}

// outline returns the directory whose content is uploaded; see [Final].
func (m *member) outline() string { return filepath.Join(m.scratch.lock.Name(), "outline") }

// copyDevice copies all of a raw device, which has no timestamps that would show its changes.
func (s *Session) copyDevice(ctx context.Context, m *member) (copied int64, err error) {
	device, size, err := openDevice(m.at.path, os.O_RDONLY)
	if err != nil {
		return 0, err
	}
	defer device.Close()
	if size > m.budget {
		return 0, ErrNoSpace
	}
	if err := os.Mkdir(m.outline(), 0o700); err != nil {
		return 0, err
	}

	image, err := os.OpenFile(filepath.Join(m.outline(), ImageName), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, image.Close()) }()

	m.setDeviceSize(size)
	s.progress.Begin(m.Claim, size)
	err = s.eachChunk(ctx, io.NewSectionReader(device, 0, size), size, func(chunk []byte, offset int64) error {
		if isZero(chunk) {
			return nil
		}
		_, err := image.WriteAt(chunk, offset)
		return err
	})
	if err != nil {
		return 0, err
	}
	return size, image.Truncate(size)
}

func (v *Volume) setDeviceSize(size int64) {
	v.Bytes = size
	v.Usage = Usage{Space: size, Files: 1}
}

func deviceSize(path string) (int64, error) {
	device, size, err := openDevice(path, os.O_RDONLY)
	if err != nil {
		return 0, err
	}
	return size, device.Close()
}

// uploadCapture stores what was captured of a volume.
func (s *Session) uploadCapture(ctx context.Context, m *member, cfg StoreConfig) (snapshot string, err error) {
	u := Upload{Volume: m.Volume, Pass: Final, Progress: s.advance}
	var next baseline
	if m.capture != nil {
		if m.baseline.matches(&m.capture.Inventory) {
			return m.baseline.Snapshot, nil
		}
		if err := os.Mkdir(m.outline(), 0o700); err != nil {
			return "", err
		}
		next.Ledger, err = m.capture.BuildOutline(ctx, m.outline())
		if err != nil {
			return "", err
		}
		next.Digest = m.capture.Digest()
		u.Parent = m.baseline.Snapshot
		u.Empty = !m.capture.HasFiles()
	}

	u.Mount, err = detachedView(m.outline())
	if err != nil {
		return "", err
	}
	defer u.Mount.Close()
	s.progress.Step(m.Claim + ": uploading its changes")
	s.progress.Begin(m.Claim, m.Bytes)
	next.Snapshot, err = cfg.Repository.Upload(ctx, u)
	if errors.Is(err, ErrIncomplete) {
		// The parent is damaged, so the next backup must read everything.
		return "", errors.Join(err, cfg.dropBaseline(m.Volume))
	}
	if err != nil {
		return "", err
	}
	cfg.saveBaseline(m.Volume, next)
	return next.Snapshot, nil
}
