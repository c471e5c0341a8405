package upload

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// knownRepositories is a file in the node's state that lists the addresses at which it has found a
// repository, one on each line.
const knownRepositories = "state/backup-repositories"

func isKnownRepository(in *instance.Instance, address string) (bool, error) {
	data, err := os.ReadFile(in.Path(knownRepositories))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return strings.Contains("\n"+string(data), "\n"+address+"\n"), err
}

func rememberRepository(in *instance.Instance, address string) error {
	data, err := os.ReadFile(in.Path(knownRepositories))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.Write(in.Path(knownRepositories), fmt.Appendln(data, address), 0o600)
}

// refreshCatalog lists the repository.
func (u *job) refreshCatalog(ctx context.Context) (*catalog.Catalog, error) {
	snapshots, _, err := u.restic.Snapshots(ctx, catalog.Tag) // The check reports unreadable snapshots.
	if err != nil {
		return nil, err
	}
	content := catalog.New(snapshots)
	u.catalog.Store(content)
	return content, nil
}

// openRepository lists or creates the repository, and removes the locks of runs that were killed.
func (u *job) openRepository(ctx context.Context) error {
	u.Progress.Step("opening the repository " + u.Settings.Backups.Repository)
	if err := nodeaccess.WithLock(ctx, u.Node, nodeaccess.CommitLock, func() error { return u.findRepository(ctx) }); err != nil {
		return err
	}
	lockedBy, err := u.restic.RemoveStaleLocks(ctx)
	if lockedBy != "" {
		u.Progress.Step(fmt.Sprintf("waiting for %s, which has locked the repository; if no restic uses the repository any more, run %q",
			lockedBy, u.Node.Holdfast("restic", "unlock").Flag("--remove-all")))
	}
	return err
}

// findRepository lists the repository. It creates the repository only if the node has never found a
// repository at that address.
func (u *job) findRepository(ctx context.Context) error {
	settings := u.Settings.Backups
	address := settings.Repository
	if dir := settings.Dir(); dir != "" {
		address = dir
	}
	isKnown, err := isKnownRepository(u.Node, address)
	if err != nil {
		return err
	}

	_, err = u.refreshCatalog(ctx)
	if errors.Is(err, restic.ErrNoRepository) {
		if isKnown {
			return repository.ErrGone
		}
		u.catalog.Store(catalog.New(nil))
		err = u.createRepository(ctx)
	}
	if err != nil || isKnown {
		return err
	}
	if dir := settings.Dir(); dir != "" {
		// The check records the repository's disk, so that nothing is written below the mount point while the disk
		// is absent.
		if err := u.Gate.Disks.CheckDestination(dir); err != nil {
			return err
		}
	}
	return rememberRepository(u.Node, address)
}

// createRepository creates the repository. On the node's own disk, it does so only if an operator has
// started the run.
func (u *job) createRepository(ctx context.Context) error {
	if dir := u.Settings.Backups.Dir(); dir != "" {
		parent := filepath.Dir(dir)
		if _, err := os.Stat(parent); err != nil {
			return fmt.Errorf("create the repository: %w: mount its disk, or create that directory", err)
		}
		if err := u.Gate.Disks.CheckDestination(dir); err != nil {
			return err
		}
		if _, err := os.Stat(dir); err == nil {
			parent = dir
		}
		// An empty mount point looks like any other directory, so only the operator knows whether a disk is
		// missing.
		isOwnDisk := tempfile.IsSameFilesystem(parent, u.Node.Root) || tempfile.IsSameFilesystem(parent, "/")
		if isOwnDisk && u.Scheduled {
			return repository.ErrOwnDisk
		}
		if isOwnDisk {
			u.Progress.Step("Warning: " + dir + " is on the node's own disk, and would be lost along with it")
		}
	}
	u.Progress.Step("creating the repository")
	return u.restic.Init(ctx)
}

// withLock runs a command that locks the repository. If the repository is locked already, it removes the
// stale locks and runs the command once more.
func (u *job) withLock(ctx context.Context, command func() error) error {
	if err := command(); !errors.Is(err, restic.ErrLocked) {
		return err
	}
	if _, err := u.restic.RemoveStaleLocks(ctx); err != nil {
		return err
	}
	return command()
}

// backup stores one restic snapshot.
func (u *job) backup(ctx context.Context, b restic.Backup) (snapshot string, _ error) {
	b.Host = u.Settings.NodeName
	stored, err := u.restic.Backup(ctx, b)
	u.sent.Add(stored.Added)
	return stored.Snapshot, err
}

// discard removes an incomplete restic snapshot, so that restic does not offer it as "latest". No run names the
// snapshot, so a restore ignores it even if the removal fails.
func (u *job) discard(ctx context.Context, snapshot string) {
	if err := u.withLock(ctx, func() error { return u.restic.Forget(ctx, []string{snapshot}) }); err != nil {
		u.Progress.Step(fmt.Sprintf("Warning: the incomplete snapshot %.8s cannot be removed: %v", snapshot, err))
	}
}

// volumeRepository implements [claimdata.Repository].
type volumeRepository struct{ *job }

func (r volumeRepository) Has(ctx context.Context, snapshot string) bool {
	if r.catalog.Load().Has(snapshot) {
		return true
	}
	content, err := r.refreshCatalog(ctx) // The snapshot may be newer than the list.
	return err == nil && content.Has(snapshot)
}

func (r volumeRepository) Upload(ctx context.Context, data claimdata.Upload) (string, error) {
	v := data.Volume
	b := restic.Backup{
		Path:     catalog.VolumePath(v.Claim),
		Mount:    data.Mount,
		Tags:     catalog.DataTags(r.Node.ID, string(v.ClaimUID)),
		Parent:   data.Parent,
		InUse:    data.Pass == claimdata.Live,
		Omit:     data.Omit,
		Skip:     data.Internal,
		Only:     data.Only,
		Progress: data.Progress,
	}
	if data.Device != nil {
		b.Path += "/" + claimdata.ImageName
		b.File = data.Device
	}
	if data.Empty {
		b.Tags = append(b.Tags, catalog.EmptyTag)
	}
	if data.Pass == claimdata.Draft {
		b.DraftDir = catalog.DraftDir
		b.Tags = catalog.DraftTags(r.Node.ID)
		r.hasDrafts.Store(true)
	}
	snapshot, err := r.backup(ctx, b)
	if err != nil && snapshot != "" && ctx.Err() == nil {
		r.discard(ctx, snapshot)
	}
	if errors.Is(err, restic.ErrFile) {
		return "", fmt.Errorf("%w: %w", claimdata.ErrIncomplete, err)
	}
	return snapshot, err
}
