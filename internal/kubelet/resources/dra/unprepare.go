package dra

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	drav1 "k8s.io/kubelet/pkg/apis/dra/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// Unprepare ends a pod's use of its claims, and calls the drivers to unprepare the claims that no other pod
// uses. Call it after the pod's containers have stopped, until it succeeds. Only then may the API see the pod
// as terminated, because the control plane then allocates the devices again.
func (m *Manager) Unprepare(ctx context.Context, uid types.UID) (err error) {
	var keys []types.NamespacedName
	m.mu.Lock()
	m.mu.waiting.Delete(uid)
	for key, c := range m.mu.claims {
		if c.PodUIDs.Has(uid) {
			keys = append(keys, key)
		}
	}
	m.mu.Unlock()
	if len(keys) == 0 {
		return nil
	}
	defer func(start time.Time) { m.metrics.observeOperation("UnprepareResources", start, err) }(time.Now())

	unlock, err := m.lock(ctx, keys)
	if err != nil {
		return err
	}
	defer unlock()

	var claims, unused []*claim
	m.mu.Lock()
	for _, key := range keys {
		c := m.mu.claims[key]
		if c == nil || !c.PodUIDs.Has(uid) {
			continue // releaseOrphans was faster
		}
		claims = append(claims, c)
		if len(c.PodUIDs) == 1 {
			c.prepared = false // even a call that fails may have released the devices
			unused = append(unused, c)
		}
	}
	m.mu.Unlock()

	var errs []error
	batches := byDriver(unused, resourcev1.SkipNodeOperationNodeUnprepareResources)
	for _, driver := range slices.Sorted(maps.Keys(batches)) {
		p, err := m.pluginFor(driver, uid)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if err := m.callUnprepare(ctx, p, batches[driver]); err != nil {
			errs = append(errs, fmt.Errorf("NodeUnprepareResources of DRA driver %s: %w", driver, err))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}

	// A full disk must not block the termination that would free it. A stale record only repeats
	// the call after a restart.
	m.removePod(uid, claims)
	if err := m.checkpoint.save(m.records); err != nil {
		m.cfg.Log.Warn("cannot record that claims are unprepared", "podUID", uid, "err", err)
	}
	return nil
}

func (m *Manager) callUnprepare(ctx context.Context, p *plugin, claims []*claim) error {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.CallTimeout)
	defer cancel()
	response, err := p.client.NodeUnprepareResources(ctx, &drav1.NodeUnprepareResourcesRequest{Claims: references(claims)})
	if err != nil {
		return err
	}
	for _, c := range claims {
		if _, err := resultOf(c, response.GetClaims()); err != nil {
			return err
		}
	}
	return nil
}

// removePod removes a pod from claims, and forgets those that no pod uses any more.
func (m *Manager) removePod(uid types.UID, claims []*claim) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range claims {
		c.PodUIDs.Delete(uid)
		if len(c.PodUIDs) == 0 {
			delete(m.mu.claims, c.key())
		}
	}
}

// releaseOrphans unprepares the claims of pods that were removed while the kubelet was not running, since such
// pods have no worker to do it. It returns when no claim is recorded: any later claim belongs to a pod that
// has a worker.
func (m *Manager) releaseOrphans(ctx context.Context) {
	for attempt := 1; ; attempt++ {
		pods := sets.New[types.UID]()
		for _, r := range m.records() {
			maps.Copy(pods, r.PodUIDs)
		}
		if len(pods) == 0 || !retry.Sleep(ctx, retry.Backoff(attempt, time.Second, time.Minute)) {
			return
		}
		for uid := range pods {
			if m.cfg.InUse(uid) {
				continue
			}
			if err := m.Unprepare(ctx, uid); err != nil && ctx.Err() == nil {
				m.cfg.Log.Warn("cannot unprepare the claims of a removed pod; retrying", "podUID", uid, "err", err)
			}
		}
	}
}
