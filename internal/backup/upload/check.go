package upload

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// A sample is a volume that the run has stored, and that the check compares with its restic snapshot.
type sample struct {
	volume *claimdata.Volume
	claimdata.Stored
}

// check verifies the repository and a subset of its data, that stored files have the content of their
// originals, and that the newest state can be restored.
func (u *job) check(ctx context.Context) error {
	subset := u.status().NextSubset(restic.Subsets)
	_, err := u.readData(ctx, subset)
	if isPostponed(ctx, err) {
		return err
	}
	u.updateStatus(ctx, func(s *offsite.Status) { s.Subset = subset })
	if err == nil {
		err = u.compareSamples(ctx)
	}
	if err != nil && !isPostponed(ctx, err) {
		// Without its baselines the next run reads all files, and stores again what a repair has dropped.
		return errors.Join(err, claimdata.CleanWorkDir(u.workDir, nil))
	}
	if err != nil {
		return err
	}
	return u.checkState(ctx)
}

// readData runs restic's check; see [restic.Client.Check].
func (u *job) readData(ctx context.Context, subset int) (brokenPacks []string, err error) {
	if subset == 0 {
		u.Progress.Detail("checking the repository, and reading all of its data")
	} else {
		u.Progress.Detail(fmt.Sprintf("checking the repository, and reading part %d of %d of its data", subset, restic.Subsets))
	}
	err = u.withLock(ctx, func() error {
		brokenPacks, err = u.restic.Check(ctx, subset)
		return err
	})
	return brokenPacks, err
}

// compareSamples restores some files of each volume, and compares them with their originals.
func (u *job) compareSamples(ctx context.Context) error {
	content, err := u.refreshCatalog(ctx)
	if err != nil {
		return err
	}
	return u.WithClaims(ctx, u.Progress, nil, func(session *claimdata.Session) error {
		for _, s := range u.samples {
			paths := s.Sample.Paths()
			if len(paths) == 0 || !content.Has(s.Snapshot) { // The retention of another run may have removed it.
				continue
			}
			u.Progress.Detail(s.volume.Claim + ": comparing stored files with their originals")
			err := u.withCheckDir(func(dir string) error {
				files := restic.Restore{Snapshot: s.Snapshot, Path: catalog.VolumePath(s.volume.Claim), Target: dir, Only: paths, NoXattrs: true}
				if err := u.restic.Restore(ctx, files); err != nil {
					return err
				}
				return session.CompareSample(ctx, s.volume, s.Stored, dir)
			})
			if err != nil {
				return fmt.Errorf("%s: %w", s.volume.Claim, err)
			}
		}
		return nil
	})
}

// withCheckDir runs use with an empty directory, which it then removes.
func (u *job) withCheckDir(use func(dir string) error) error {
	dir := filepath.Join(u.tmpDir, "backup-check")
	if err := filetree.Remove(dir); err != nil { // A run that was killed may have left the directory.
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	err := use(dir)
	return errors.Join(err, filetree.Remove(dir))
}

func (u *job) checkState(ctx context.Context) error {
	u.Progress.Detail("restoring the node's state into a scratch directory")
	content := u.catalog.Load()
	runs := content.Runs(u.Node.ID)
	if len(runs) == 0 {
		return errors.New("the repository does not list the backup that was just stored")
	}
	for _, p := range runs[0].Parts {
		if !content.Has(p.Snapshot) {
			return fmt.Errorf("the repository lacks the snapshot %s of %s", p.Snapshot, p.Name)
		}
	}
	return repository.WithState(ctx, u.restic, runs[0], u.tmpDir, func(source archive.Source) error {
		return u.withCheckDir(func(dir string) error { return rehearseRestore(ctx, source, dir) })
	})
}

// rehearseRestore proves that a state can be restored. It unpacks the state into dir, and builds its store there.
func rehearseRestore(ctx context.Context, source archive.Source, dir string) error {
	backup, err := source.Open()
	if err != nil {
		return err
	}
	defer backup.Close()
	if err := backup.ExtractFiles(dir); err != nil {
		return err
	}
	if err := backup.Finish(); err != nil {
		return err
	}

	store := filepath.Join(dir, archive.StoreName)
	if _, err := nodeaccess.ReadStore(store, ""); err != nil { // Only the error matters.
		return err
	}
	return etcdstore.Restore(ctx, filepath.Join(dir, "etcd"), store, time.Now(), slog.New(slog.DiscardHandler))
}

// repair takes the steps of restic's troubleshooting guide that come before a new backup. That backup then
// heals every restic snapshot whose lost data the node still has. No snapshot is changed.
func (u *job) repair(ctx context.Context) error {
	if err := u.openRepository(ctx); err != nil {
		return err
	}
	brokenPacks, damage := u.readData(ctx, 0)
	if isPostponed(ctx, damage) {
		return damage
	}
	if damage != nil {
		// The damage may be anywhere, so only a check of all data can end the error.
		u.updateStatus(ctx, func(s *offsite.Status) {
			s.Subset = 0
			s.Check.Failure = offsite.Failure{Message: damage.Error(), Hint: repository.RepairHint(u.Node)}
		})
		if err := u.dropDamagedData(ctx, brokenPacks); err != nil {
			return err
		}
	}
	if damage == nil {
		// All data was read, so the next check need not read it again.
		u.updateStatus(ctx, func(s *offsite.Status) { s.Subset = max(s.Subset, 1) })
	}
	return claimdata.CleanWorkDir(u.workDir, nil)
}

func (u *job) dropDamagedData(ctx context.Context, brokenPacks []string) (err error) {
	u.Progress.Step("removing the damaged data from the repository's index")
	var dir string
	if len(brokenPacks) > 0 {
		dir, err = os.MkdirTemp(u.tmpDir, "damaged-packs-")
		if err != nil {
			return err
		}
		u.Progress.Step("Copies of the damaged files go to " + dir + "; remove them once the check passes.")
	}
	return u.withLock(ctx, func() error { return u.restic.Repair(ctx, brokenPacks, dir) })
}

// checkHint returns the remedy for a check that has failed.
func (u *job) checkHint(failure error) shellword.Remedy {
	backUp := u.Node.Holdfast("backup").Flag("--now")
	// No command of restic repairs or removes such a file.
	if kind, prefix := restic.CorruptFile(failure); kind == "snapshot" {
		return shellword.Remedyf("one snapshot is lost: on the storage, move the file snapshots/%s* out of the repository, and then run %q", prefix, backUp)
	}
	if !u.Repair {
		return repository.RepairHint(u.Node)
	}
	return shellword.Remedyf(`earlier backups lack data that the node no longer has; to give that data up for good, `+
		`run %q, which names the files, and then %q`, u.Node.Holdfast("restic", "repair", "snapshots").Flag("--forget"), backUp)
}
