package ondemand

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/lib/copycmd"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

const (
	// DefaultTrashPeriod is how long a deleted volume can be undeleted on a single node. A cluster has no
	// trash by default, because the data may be another tenant's.
	DefaultTrashPeriod = 24 * time.Hour
	// trashCheckPeriod is how often the free space is checked while there are deleted volumes: twice
	// as often as the kubelet does.
	trashCheckPeriod = 5 * time.Second

	// Deleted volumes are erased before the kubelet would notice a shortage. Percentages are of a
	// filesystem's size, or of its inodes.
	evictionPercent      = 15 // the kubelet's highest default threshold, for imagefs
	marginPercent        = 3
	minFreeInodesPercent = 10
	// A disk that only stores data has no eviction threshold. It is short of space below both of these limits.
	dataDiskPercent    = 5
	maxDataDiskReserve = 1 << 30
)

// trashPeriod returns how long the data of a volume is retained after its deletion.
func (p *Provisioner) trashPeriod(v *volume) time.Duration {
	switch {
	case v.pv == nil, v.dir.Err != nil, v.dir.Ephemeral, v.dir.Empty:
		return 0
	case v.pool.TrashPeriod != nil:
		return v.pool.TrashPeriod.Duration
	case p.cfg.SingleNode:
		return DefaultTrashPeriod
	default:
		return 0
	}
}

// hasDeleted reports whether the trash has a directory of the PersistentVolume with that name.
func (p *pool) hasDeleted(volume string) bool {
	for name := range p.Deleted {
		if dirpool.VolumeName(name) == volume {
			return true
		}
	}
	return false
}

// expire takes a volume out of the trash and starts purging it. It cannot be undeleted afterwards.
func (p *Provisioner) expire(v *volume) error {
	if err := v.pool.Pool().Expire(v.dirName); err != nil {
		return err
	}
	p.cfg.Log.Info("erasing a deleted directory volume", "volume", v.name, "object", v.dir.Claim)
	delete(v.pool.Deleted, v.dirName)
	v.pool.Purging = append(v.pool.Purging, v.dirName)
	v.purging = true
	p.changed.Notify()
	return nil
}

// relievePressure erases one deleted volume of each filesystem that is short of space or inodes. Pods would
// otherwise be evicted for the sake of deleted data. It reports whether that succeeded.
func (p *Provisioner) relievePressure(pools []*pool) (ok bool) {
	ok = true
	p.trashInUse = false
	for _, pool := range pools {
		if len(pool.Deleted) == 0 {
			continue
		}
		p.trashInUse = true
		fs := pool.Filesystem
		lacksSpace := p.spareBytes(pool) < 0
		lacksInodes := fs.FreeInodes < fs.Inodes/100*minFreeInodesPercent
		if lacksSpace || lacksInodes {
			if _, err := p.expireOldest(pool, pools, firstToYield(trashOn(pool, pools))); err != nil {
				p.cfg.Log.Warn("cannot erase a deleted directory volume", "dir", pool.HostDir, "err", err)
				ok = false
			}
		}
	}
	return ok
}

// trashOn returns the deleted volumes on a pool's filesystem.
func trashOn(in *pool, pools []*pool) (trash []*volume) {
	for _, other := range sameFilesystem(in, pools) {
		for name, dir := range other.Deleted {
			trash = append(trash, &volume{name: dirpool.VolumeName(name), dirName: name, pool: other, dir: dir, deleted: true})
		}
	}
	return trash
}

// inNamespace returns the deleted volumes of one namespace.
func inNamespace(trash []*volume, namespace string) []*volume {
	return slices.DeleteFunc(slices.Clone(trash), func(v *volume) bool { return namespaceOf(v.dir) != namespace })
}

func namespaceOf(dir *dirpool.Volume) string {
	namespace, _, _ := strings.Cut(dir.Claim, "/")
	return namespace
}

// firstToYield returns the part of a trash that pays for a shortage: the volumes of the namespace whose deleted volume
// was created last. So a user who keeps creating and deleting claims displaces only their own. trash must not be empty.
func firstToYield(trash []*volume) []*volume {
	last := slices.MaxFunc(trash, func(a, b *volume) int {
		return cmp.Or(a.dir.Created.Compare(b.dir.Created), a.dir.Deleted.Compare(b.dir.Deleted))
	})
	return inNamespace(trash, namespaceOf(last.dir))
}

// spareBytes returns the free bytes of a pool's filesystem that can be used without erasing the trash.
func (p *Provisioner) spareBytes(in *pool) int64 {
	return in.Filesystem.Free - TrashReserve(string(in.Pool()), in.Filesystem.Size, p.cfg.Pools.Root, p.cfg.EvictionThreshold)
}

// TrashReserve returns the free bytes below which a trash is erased early, on the filesystem of dir, which has that
// size. The sizes that claims request do not count, because a request costs its user nothing. root is the node's root
// directory, or "" if that is unknown. evictionThreshold is as in Config, and may be nil.
func TrashReserve(dir string, size int64, root string, evictionThreshold func(size int64) int64) int64 {
	if !mayCauseEviction(dir, root) {
		return min(size/100*dataDiskPercent, maxDataDiskReserve)
	}
	threshold := size / 100 * evictionPercent
	if evictionThreshold != nil {
		threshold = evictionThreshold(size)
	}
	return threshold + size/100*marginPercent
}

// mayCauseEviction reports false if the kubelet is known not to watch the free space on the filesystem of dir.
func mayCauseEviction(dir, root string) bool {
	name, err := diskprobe.FilesystemName(dir)
	if err != nil || root == "" {
		return true
	}
	return slices.ContainsFunc([]string{"", "kubelet", "containerd"}, func(watched string) bool {
		other, err := diskprobe.FilesystemName(filepath.Join(root, watched))
		return err != nil || other == name
	})
}

// makeSpace prepares the allocation of that many bytes for an image file of a namespace. If the pool cannot spare
// them, it starts erasing a deleted volume, and returns errStale so that a later sync tries again. The namespace's own
// trash is erased first. After that, the trash yields as it would to a pod that writes as many bytes.
func (p *Provisioner) makeSpace(in *pool, pools []*pool, namespace string, bytes int64) error {
	if bytes <= p.spareBytes(in) {
		return nil
	}
	trash := trashOn(in, pools)
	candidates := inNamespace(trash, namespace)
	if len(candidates) == 0 && len(trash) > 0 {
		candidates = firstToYield(trash)
	}

	erasing, err := p.expireOldest(in, pools, candidates)
	if err != nil {
		return err
	}
	if erasing {
		return errStale
	}
	return nil
}

// expireOldest starts purging the candidate that was deleted first, unless a purge is in progress on the pool's
// filesystem, which may free enough space. It reports whether a purge is in progress now.
func (p *Provisioner) expireOldest(in *pool, pools []*pool, candidates []*volume) (erasing bool, _ error) {
	if p.cfg.NoErase {
		return false, nil
	}
	for _, other := range sameFilesystem(in, pools) {
		if slices.ContainsFunc(other.Purging, func(name string) bool { return !p.purges.failing(name) }) {
			return true, nil
		}
	}

	var oldest *volume
	for _, v := range candidates {
		if oldest == nil || deletedBefore(v.dir, oldest.dir) {
			oldest = v
		}
	}
	if oldest == nil {
		return false, nil
	}
	return true, p.expire(oldest)
}

// Undelete takes a volume out of the trash, and describes the outcome. A bound claim gets the data
// at once, and an unbound claim gets it when the claim is next provisioned.
func (p *Provisioner) Undelete(ctx context.Context, u lifecycle.Undeletion) (string, error) {
	namespace, name, _ := strings.Cut(u.Claim, "/")
	isValid := len(validation.IsDNS1123Label(namespace)) == 0 && len(validation.IsDNS1123Subdomain(name)) == 0
	if u.Claim != "" && !isValid {
		return "", fmt.Errorf("claim %q: want NAMESPACE/NAME", u.Claim)
	}
	outcomes := make(chan string, 1)
	err := p.execute(ctx, func(ctx context.Context) error {
		outcome, err := p.undelete(ctx, u)
		outcomes <- outcome
		return err
	})
	if err != nil {
		return "", err
	}
	return <-outcomes, nil
}

func (p *Provisioner) undelete(ctx context.Context, u lifecycle.Undeletion) (outcome string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	pools, volumes := p.observe(ctx)
	i := slices.IndexFunc(volumes, func(v *volume) bool { return v.deleted && v.hostPath() == u.Path })
	if i < 0 {
		return "", fmt.Errorf("%s is not in the trash", u.Path)
	}

	old := volumes[i]
	if old.dir.Err != nil {
		return "", old.dir.Err
	}
	if u.Claim == "" {
		u.Claim = old.dir.Claim
	}

	for _, v := range volumes {
		if v.pv != nil && localpv.ClaimName(v.pv) == u.Claim && !localpv.Released(v.pv) {
			outcome = fmt.Sprintf("claim %s has the data of %s", u.Claim, old.name)
			return outcome, p.undeleteInto(ctx, old, v, pools, u.Replace)
		}
	}

	if slices.ContainsFunc(volumes, func(v *volume) bool { return v.pv != nil && v.name == old.name }) {
		return "", fmt.Errorf("the PersistentVolume %s still exists: try again once it is deleted", old.name)
	}
	if err := p.checkNotBoundElsewhere(ctx, u, volumes); err != nil {
		return "", err
	}

	r := reassigned(old.dir.Record, u.Claim)
	// With Kept set, CheckPV rejects an earlier PersistentVolume of this directory as stale, should the
	// restore of an older store bring it back.
	r.Kept = true
	outcome = old.name + " is out of the trash; " + string(p.tenancy.RecoveryHint(lifecycle.Tenant{Claim: u.Claim, Volume: old.name}))
	return outcome, old.pool.Pool().Undelete(old.dirName, old.dirName, r)
}

// checkNotBoundElsewhere returns an error for a claim whose volume is not one of volumes, such as a
// hostPath. That claim would never get the undeleted directory.
func (p *Provisioner) checkNotBoundElsewhere(ctx context.Context, u lifecycle.Undeletion, volumes []*volume) error {
	namespace, name, _ := strings.Cut(u.Claim, "/")
	claim, err := p.cfg.Client.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || apierrors.IsForbidden(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("get claim %s: %w", u.Claim, err)
	}

	isBound := claim.Status.Phase == corev1.ClaimBound && claim.DeletionTimestamp == nil
	isDirectory := slices.ContainsFunc(volumes, func(v *volume) bool { return v.pv != nil && v.name == claim.Spec.VolumeName })
	if !isBound || isDirectory {
		return nil
	}
	remedy := "name another claim with --claim"
	if p.cfg.SingleNode {
		restore := copycmd.Copy{From: u.Path, Reader: shellword.Command("holdfast volume import --overwrite", u.Claim)}
		remedy = fmt.Sprintf("run %q, or %s", restore.Command(), remedy)
	}
	return fmt.Errorf("claim %s is bound to %s, which is not a directory volume of this node: %s", u.Claim, claim.Spec.VolumeName, remedy)
}

// undeleteInto takes the volume old out of the trash, as the directory of the PersistentVolume of v.
func (p *Provisioner) undeleteInto(ctx context.Context, old, v *volume, pools []*pool, replace bool) error {
	claim := localpv.ClaimName(v.pv)
	switch {
	case v.pool == nil || v.moved || !v.pool.SharesPool(old.pool.Class):
		return fmt.Errorf("the volume of claim %s is not in %s: name another claim", claim, old.pool.HostDir)
	case v.stale != nil:
		return v.stale
	case v.dir != nil && !v.dir.Empty && !replace:
		return fmt.Errorf("claim %s has a new volume that is not empty: pass --replace to move that to the trash, or name another claim with --claim", claim)
	}

	if v.dir != nil {
		if err := p.checkUnused(ctx, v.hostPath(), pools, exceptPV(v.name)); err != nil {
			return fmt.Errorf("stop the pods of claim %s first: %w", claim, err)
		}
		if err := p.displace(v); err != nil {
			return err
		}
	}

	r := reassigned(old.dir.Record, claim)
	r.ClaimUID = localpv.ClaimUID(v.pv)
	r.PVUID = v.pv.UID
	if err := v.pool.Pool().Undelete(old.dirName, v.dirName, r); err != nil {
		return err
	}
	if size := v.pv.Spec.Capacity.Storage().Value(); size > r.Bytes {
		return v.pool.Pool().Resize(v.dirName, size)
	}
	return nil
}

// displace moves the current directory of a claim's volume to the trash, to make way for undeleted
// data. The directory gets a name of its own there, because the volume may be deleted again.
func (p *Provisioner) displace(v *volume) error {
	period := max(p.trashPeriod(v), DefaultTrashPeriod)
	if v.dir.Empty {
		period = 0
	}
	return v.pool.Pool().Displace(v.dirName, period)
}
