package dra

import (
	"context"
	"errors"
	"maps"
	"slices"

	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	drav1 "k8s.io/kubelet/pkg/apis/dra/v1"
)

// A claim is the state of a ResourceClaim on this node. Changing it requires both the claim's lock (see
// Manager.lock) and Manager.mu. Either lock suffices for reading.
type claim struct {
	record
	// prepared is not stored, because a reboot may undo what a driver did. The first new sandbox
	// after a start of the kubelet therefore prepares the claim again.
	prepared bool
}

// newClaim returns the state of an allocated claim that no pod uses yet.
func newClaim(object *resourcev1.ResourceClaim) (*claim, error) {
	if object.Status.Allocation == nil {
		return nil, errors.New("not allocated")
	}
	// A call is skipped only if none of the driver's devices needs it.
	drivers := map[string]driverState{}
	for _, result := range object.Status.Allocation.Devices.Results {
		skipped := result.SkipNodeOperations
		if earlier, ok := drivers[result.Driver]; ok && !slices.Contains(earlier.SkipNodeOperations, resourcev1.SkipNodeOperationAll) {
			// Intersect the calls that this device skips with those that the driver's earlier devices skip.
			skipped = slices.DeleteFunc(slices.Clone(earlier.SkipNodeOperations), func(op resourcev1.SkipNodeOperation) bool {
				return !skips(result.SkipNodeOperations, op)
			})
		}
		drivers[result.Driver] = driverState{SkipNodeOperations: skipped}
	}
	return &claim{record: record{
		ClaimUID: object.UID, ClaimName: object.Name, Namespace: object.Namespace, PodUIDs: sets.New[types.UID](), DriverState: drivers,
	}}, nil
}

// skips reports whether a list of skipped calls covers op.
func skips(skipped []resourcev1.SkipNodeOperation, op resourcev1.SkipNodeOperation) bool {
	return slices.Contains(skipped, op) || slices.Contains(skipped, resourcev1.SkipNodeOperationAll)
}

// byDriver groups claims by the drivers that need a call of op for them.
func byDriver(claims []*claim, op resourcev1.SkipNodeOperation) map[string][]*claim {
	batches := map[string][]*claim{}
	for _, c := range claims {
		for driver, state := range c.DriverState {
			if !skips(state.SkipNodeOperations, op) {
				batches[driver] = append(batches[driver], c)
			}
		}
	}
	return batches
}

// references converts claims to the form that they have in a request to a plugin.
func references(claims []*claim) []*drav1.Claim {
	refs := make([]*drav1.Claim, len(claims))
	for i, c := range claims {
		refs[i] = &drav1.Claim{Namespace: c.Namespace, Name: c.ClaimName, Uid: string(c.ClaimUID)}
	}
	return refs
}

// lock waits until no other pod prepares or unprepares any of the named claims, and takes them all
// at once, which cannot deadlock. A slow driver thus delays only the pods that share a claim.
func (m *Manager) lock(ctx context.Context, keys []types.NamespacedName) (unlock func(), err error) {
	done := make(chan struct{})
	for {
		other := m.tryLock(keys, done)
		if other == nil {
			break
		}
		select {
		case <-other:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, key := range keys {
			delete(m.mu.busy, key)
		}
		close(done)
	}, nil
}

// tryLock marks the claims as busy until done is closed. If a claim is busy already, tryLock marks nothing and
// returns that claim's channel.
func (m *Manager) tryLock(keys []types.NamespacedName, done chan struct{}) (other chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range keys {
		if other, ok := m.mu.busy[key]; ok {
			return other
		}
	}
	for _, key := range keys {
		m.mu.busy[key] = done
	}
	return nil
}

// lookup returns a recorded claim, or nil.
func (m *Manager) lookup(key types.NamespacedName) *claim {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.claims[key]
}

// records returns a copy of the records that later changes do not affect.
func (m *Manager) records() []record {
	m.mu.Lock()
	defer m.mu.Unlock()
	records := make([]record, 0, len(m.mu.claims))
	for _, c := range m.mu.claims {
		r := c.record
		r.PodUIDs = r.PodUIDs.Clone()
		r.DriverState = maps.Clone(r.DriverState)
		records = append(records, r)
	}
	return records
}
