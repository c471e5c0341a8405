package etcdstore

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/v3/kubernetes"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const (
	// MinFreeToCreate is the free disk space required to create an object.
	MinFreeToCreate = 64 << 20
	// minFreeToGrow is the free disk space required to enlarge an object.
	minFreeToGrow = 16 << 20
	// minFreeToWrite is the free disk space required for any write: a segment of the log, and a
	// margin. etcd does not survive a failed write.
	minFreeToWrite = logSegment + 2<<20

	// maxRoutineGrowth is how many bytes a routine write may add. A pod's first status fits.
	maxRoutineGrowth = 32 << 10
	// cleanupPeriod is how long after a deletion all routine writes count as part of it. The final
	// status of a pod and the removal of finalizers follow only after the pod's grace period.
	cleanupPeriod = 15 * time.Minute
	// maxUncommitted bounds the bytes that stay in memory until the next commit to the database.
	maxUncommitted = 1 << 20
)

// reasonFull is the reason of status 507, for which Kubernetes defines none.
const reasonFull metav1.StatusReason = "InsufficientStorage"

// A writeClass says how long a write is accepted as space runs out:
//
//	class     free disk space                         data in the store
//	creation  64 MiB                                  7/8 of the quota
//	growth    16 MiB                                  the quota
//	routine   6 MiB, drawing on half of the reserve   any
//	cleanup   any, drawing on all of the reserve      any
type writeClass int

const (
	creation writeClass = iota // the creation of an object
	growth                     // an update that enlarges an object
	routine                    // keeps existing workloads running: statuses, endpoints, leases
	cleanup                    // part of a deletion, or of scaling
)

// routinePrefixes are the keys whose creation is routine, because running workloads need them. Nodes are
// stored under "minions".
var routinePrefixes = []string{
	KeyPrefix + "/endpointslices/", KeyPrefix + "/services/endpoints/", KeyPrefix + "/leases/", KeyPrefix + "/minions/",
}

// A guard rejects writes for which there is no space before they reach etcd. A shortage is a time in
// which it rejects creations. Reads and deletions always pass, and writes are accepted again as soon
// as there is space. Its methods may be called concurrently.
type guard struct {
	dir     string
	quota   int64
	size    func() int64 // bytes in use in the database
	commit  func()       // commits the log to the database
	reserve *reserve

	bootstrapped atomic.Bool  // the API has its default objects
	uncommitted  atomic.Int64 // bytes written since commit
	alarm        atomic.Bool  // etcd reported that its own, higher quota is exhausted
	// lastCleanup is the time of the last deletion or scaling during a shortage, or nil.
	lastCleanup atomic.Pointer[time.Time]
	// maintenanceDue is signaled by requestMaintenance, as for a write during a shortage.
	maintenanceDue chan struct{}
}

func newGuard(s *Store) *guard {
	backend := s.server.Server.Backend()
	return &guard{
		dir: s.dir, quota: s.quota, size: backend.SizeInUse, commit: backend.ForceCommit,
		reserve: &reserve{dir: s.dir}, maintenanceDue: make(chan struct{}, 1),
	}
}

// Guard wraps a client of the store so that writes for which there is no space
// fail with HTTP status 507.
func (s *Store) Guard(client kubernetes.Interface) kubernetes.Interface {
	return guarded{client, s.guard}
}

// SetBootstrapped records that the API has created its default objects. Until then a small
// creation is routine, so that a release with new default objects starts on a full store.
func (s *Store) SetBootstrapped() { s.guard.bootstrapped.Store(true) }

// Shortage returns why new objects are rejected, or nil if they are not.
func (s *Store) Shortage() *health.Problem { return s.guard.shortage(creation) }

// maxSizeToCreate is the size above which creations are rejected.
func (g *guard) maxSizeToCreate() int64 { return g.quota / 8 * 7 }

// shortage returns why a write of that class is rejected, or nil.
func (g *guard) shortage(class writeClass) *health.Problem {
	var minFree uint64
	maxSize := etcdQuota(g.quota)
	switch class {
	case creation:
		minFree = MinFreeToCreate
		maxSize = g.maxSizeToCreate()
	case growth:
		minFree = minFreeToGrow
		maxSize = g.quota
	case routine:
		minFree = minFreeToWrite
	case cleanup:
		// A cleanup has no limit of its own.
	}

	if free := freeBytes(g.dir); free < minFree {
		return &health.Problem{
			Code: health.StoreDiskFull, Severity: health.Error,
			Message: fmt.Sprintf("the disk of %s is nearly full: %d MiB are free, and the API needs %d MiB to create objects", g.dir, free>>20, MinFreeToCreate>>20),
			Hint:    `free some space; deleting objects and "kubectl scale" still work`,
		}
	}

	if size := g.size(); size > maxSize || g.alarm.Load() {
		return &health.Problem{
			Code: health.StoreFull, Severity: health.Error,
			Message: fmt.Sprintf("the store in %s is full: it contains %d MiB and accepts new objects up to %d MiB", g.dir, size>>20, g.maxSizeToCreate()>>20),
			Hint:    "delete objects that are not needed, usually ConfigMaps, Secrets or events",
		}
	}
	return nil
}

// admit returns an API error if there is no space for a write of that class.
func (g *guard) admit(class writeClass) error {
	if class == routine && g.cleaningUp() {
		class = cleanup
	}
	switch class {
	case routine:
		g.reserve.release(minFreeToWrite, reserveSize/2)
	case cleanup:
		g.reserve.release(minFreeToWrite, 0)
	default:
	}

	problem := g.shortage(class)
	if problem == nil {
		return nil
	}

	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusInsufficientStorage, Reason: reasonFull,
		Message: problem.Message + ": " + string(problem.Hint),
	}}
}

func (g *guard) beginCleanup() { g.lastCleanup.Store(new(time.Now())) }

func (g *guard) cleaningUp() bool {
	last := g.lastCleanup.Load()
	return last != nil && time.Since(*last) < cleanupPeriod
}

// requestMaintenance triggers a maintenance run at once.
func (g *guard) requestMaintenance() {
	select {
	case g.maintenanceDue <- struct{}{}:
	default:
	}
}

// recordWrite counts written bytes, and commits once they reach maxUncommitted, to bound memory use.
func (g *guard) recordWrite(bytes int) {
	if g.uncommitted.Add(int64(bytes)) >= maxUncommitted {
		g.uncommitted.Store(0)
		g.commit()
	}
}

// guarded is a client whose writes pass through a guard.
type guarded struct {
	kubernetes.Interface
	guard *guard
}

// OptimisticPut creates an object (expectedRevision is 0) or updates it.
func (g guarded) OptimisticPut(ctx context.Context, key string, value []byte, expectedRevision int64, opts kubernetes.PutOptions) (kubernetes.PutResponse, error) {
	if g.guard.shortage(creation) != nil {
		if isCleanupRequest(ctx) {
			g.guard.beginCleanup()
		}
		g.guard.requestMaintenance()
		class, err := g.classify(ctx, key, len(value), expectedRevision == 0)
		if err == nil {
			err = g.guard.admit(class)
		}
		if err != nil {
			return kubernetes.PutResponse{}, err
		}
	}

	resp, err := g.Interface.OptimisticPut(ctx, key, value, expectedRevision, opts)
	if err != nil && rpctypes.ErrorDesc(err) == rpctypes.ErrorDesc(rpctypes.ErrNoSpace) {
		g.guard.alarm.Store(true)
		g.guard.requestMaintenance()
		return resp, cmp.Or(g.guard.admit(creation), err)
	}

	if err == nil {
		g.guard.recordWrite(len(value))
	}
	return resp, err
}

// OptimisticDelete deletes an object, however little space there is.
func (g guarded) OptimisticDelete(ctx context.Context, key string, expectedRevision int64, opts kubernetes.DeleteOptions) (kubernetes.DeleteResponse, error) {
	if g.guard.shortage(creation) != nil {
		g.guard.beginCleanup()
		g.guard.reserve.release(minFreeToWrite, 0)
		defer g.guard.requestMaintenance()
	}
	return g.Interface.OptimisticDelete(ctx, key, expectedRevision, opts)
}

// classify returns the class of a write of size bytes.
func (g guarded) classify(ctx context.Context, key string, size int, create bool) (writeClass, error) {
	if create {
		hasRoutinePrefix := slices.ContainsFunc(routinePrefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
		isEssential := hasRoutinePrefix || !g.guard.bootstrapped.Load()
		if size <= maxRoutineGrowth && isEssential {
			return routine, nil
		}
		return creation, nil
	}

	if strings.HasPrefix(key, KeyPrefix+"/events/") {
		return growth, nil // not worth the reserve
	}
	stored, err := g.Get(ctx, key, kubernetes.GetOptions{})
	if err != nil {
		return 0, err
	}
	if stored.KV != nil && size-len(stored.KV.Value) > maxRoutineGrowth {
		return growth, nil
	}
	return routine, nil
}

// isCleanupRequest reports whether ctx belongs to an API request that deletes or scales. A deletion
// begins with an update if the object has finalizers or a grace period.
func isCleanupRequest(ctx context.Context) bool {
	info, ok := request.RequestInfoFrom(ctx)
	if !ok {
		return false
	}
	deletes := info.Verb == "delete" || info.Verb == "deletecollection" || info.Subresource == "eviction"
	return deletes || info.Subresource == "scale"
}
