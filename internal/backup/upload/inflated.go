package upload

import (
	"context"
	"errors"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// restic reads the holes of a sparse file, and reads a file once for each hard link. So a pod that uses almost no
// space can make an upload last for weeks. A group of volumes with that much to read is inflated. It is still stored,
// but in a way that cannot keep the other volumes from their backups. The check and the retention wait for every upload,
// so [coverage.TooSparse] limits how inflated the claims of a namespace may be.

// A group is inflated if its length exceeds [coverage.InflationFactor] times its size, plus inflationSlack bytes.
const inflationSlack = 256 << 30

var errGrown = errors.New("its files have become much larger since the backup began; the next backup tries again")

// lengthOf returns the bytes that restic reads of surveyed volumes, at most.
func lengthOf(volumes []*claimdata.Volume) (bytes int64) {
	for _, v := range volumes {
		bytes = min(bytes+v.Length, 1<<62) // The sum must not overflow.
	}
	return bytes
}

// readLimit returns the greatest length at which a group is not inflated.
func readLimit(group []*claimdata.Volume) int64 {
	return coverage.InflationFactor*sizeOf(group) + inflationSlack
}

func isInflated(group []*claimdata.Volume) bool { return lengthOf(group) > readLimit(group) }

// rejectTooSparse sends a failure for each claim that is too inflated to be stored, and returns the other volumes.
func (u *volumeUpload) rejectTooSparse(volumes []*claimdata.Volume, batches chan<- batch) (accepted []*claimdata.Volume) {
	inflation := map[string]coverage.Inflation{}
	for _, v := range volumes {
		inflation[v.Claim] = coverage.Inflation{Bytes: v.Length, Space: sizeOf([]*claimdata.Volume{v})}
	}
	rejected := coverage.TooSparse(inflation)
	for _, v := range volumes {
		if !rejected.Has(v.Claim) {
			accepted = append(accepted, v)
			continue
		}
		o := *u.outcomes[v.Claim]
		o.failure = offsite.Failure{Message: coverage.ErrTooSparse.Error(), Hint: "exclude or remove its largest sparse files or hard links"}
		batches <- batch{outcomes: []outcome{o}}
	}
	return accepted
}

// inTurn calls store, unless the group is inflated and another scheduled run is storing an inflated group. Such groups
// would otherwise occupy all runs that the scheduler allows.
func (u *job) inTurn(ctx context.Context, group []*claimdata.Volume, store func() error) error {
	if !u.Scheduled || !isInflated(group) {
		return store()
	}
	lock, err := nodeaccess.AwaitLock(ctx, u.Node, nodeaccess.InflatedLock, unix.LOCK_EX, nil)
	if errors.Is(err, filelock.ErrLocked) {
		u.hasPassedOver = true
		return nil
	}
	if err != nil {
		return err
	}
	err = store()
	return errors.Join(err, lock.Close())
}

// bounded returns a repository that interrupts the upload of a group which becomes inflated after its survey, or much
// more inflated than it was.
func bounded(repository claimdata.Repository, group []*claimdata.Volume) claimdata.Repository {
	limit := readLimit(group)
	if isInflated(group) {
		limit += lengthOf(group)
	}
	return boundedRepository{repository, limit}
}

// A boundedRepository interrupts an upload of files once it has processed more than limit bytes.
type boundedRepository struct {
	claimdata.Repository
	limit int64
}

func (r boundedRepository) Upload(ctx context.Context, data claimdata.Upload) (string, error) {
	if data.Device != nil {
		return r.Repository.Upload(ctx, data) // No pod can enlarge a device.
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var processed atomic.Int64
	report := data.Progress
	data.Progress = func(bytes int64) {
		if processed.Add(bytes) > r.limit {
			cancel(errGrown)
		}
		report(bytes)
	}

	snapshot, err := r.Repository.Upload(ctx, data)
	if err != nil && errors.Is(context.Cause(ctx), errGrown) {
		return "", errGrown // The error of the interrupted restic would end the run.
	}
	return snapshot, err
}
