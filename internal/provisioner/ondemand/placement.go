package ondemand

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// placement makes the claims of one pod succeed or fail together. The scheduler compares each claim
// with the published capacity on its own. If only the first of two claims fits, its volume would pin the
// pod to a node that can never run it.
//
// Its state is needed only until the scheduler's next attempt, so it may be lost in a restart.
type placement struct {
	// reservations set capacity aside for the remaining claims of admitted pods, by volume name.
	reservations map[string]allowance
	// ceilings lower the published capacity after a pod was rejected, by class. Otherwise the
	// scheduler could choose this node again and again.
	ceilings map[string]allowance
	// warned indicates that the missing permission to list pods has been logged.
	warned bool
}

// An allowance is a number of bytes in a class that applies for a limited time.
type allowance struct {
	class   string
	bytes   int64
	expires time.Time
}

func newAllowance(class string, bytes int64) allowance {
	return allowance{class: class, bytes: bytes, expires: time.Now().Add(syncPeriod)}
}

func dropExpired(allowances map[string]allowance) {
	maps.DeleteFunc(allowances, func(_ string, a allowance) bool { return !time.Now().Before(a.expires) })
}

// reservedIn returns the reserved bytes of a class by volume name.
func (pl *placement) reservedIn(class string) map[string]int64 {
	dropExpired(pl.reservations)
	reserved := map[string]int64{}
	for name, a := range pl.reservations {
		if a.class == class {
			reserved[name] = a.bytes
		}
	}
	return reserved
}

// publishable returns how many of the available bytes of a class to publish.
func (pl *placement) publishable(class string, available int64) int64 {
	dropExpired(pl.ceilings)
	if ceiling, ok := pl.ceilings[class]; ok {
		return min(available, ceiling.bytes)
	}
	return available
}

// admitPod returns an error if every pod that waits for the claim of v has further claims that do
// not fit along with it. Otherwise it reserves the capacity for them.
func (p *Provisioner) admitPod(ctx context.Context, v *volume, pools []*pool) error {
	if p.cfg.SingleNode {
		return nil
	}
	// The claim's directory is about to take the place of its reservation.
	defer func() {
		delete(v.pool.reserved, v.name)
		delete(p.placement.reservations, v.name)
	}()

	if _, ok := v.pool.reserved[v.name]; ok {
		return nil
	}
	pods, err := p.cfg.Client.CoreV1().Pods(v.claim.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName="})
	if apierrors.IsForbidden(err) {
		if !p.placement.warned {
			p.cfg.Log.Warn("cannot place the claims of a pod together; grant list on pods", "err", err)
		}
		p.placement.warned = true
		return nil
	}
	if err != nil {
		return fmt.Errorf("list pending pods: %w", err)
	}

	var rejected error
	for i := range pods.Items {
		names := workload.Claims(&pods.Items[i])
		if !slices.Contains(names, v.claim.Name) {
			continue
		}
		claims, err := p.unallocatedClaims(ctx, v.claim, names, pools)
		if err != nil {
			return err
		}
		if len(claims) == 1 { // The pod needs no other directory.
			return nil
		}
		if err = p.placement.reserve(claims, pools); err == nil {
			return nil
		}
		rejected = fmt.Errorf("the %d claims of pod %s do not fit together: %w", len(claims), pods.Items[i].Name, err)
	}
	return rejected
}

// unallocatedClaims returns the claim first, followed by the named claims that will also need a directory
// on this node. It reads them from the API, because the scheduler may not have assigned them yet.
func (p *Provisioner) unallocatedClaims(ctx context.Context, first *corev1.PersistentVolumeClaim, names []string, pools []*pool) ([]*corev1.PersistentVolumeClaim, error) {
	claims := []*corev1.PersistentVolumeClaim{first}
	for _, name := range names {
		if name == first.Name {
			continue
		}
		claim, err := p.getClaim(ctx, first.Namespace, name)
		if err != nil {
			return nil, err
		}
		if claim == nil {
			continue
		}
		if err := p.checkFollowsClone(ctx, claim, pools); err != nil {
			return nil, err
		}

		node := claim.Annotations[helpers.AnnSelectedNode]
		pool := poolFor(pools, claim)
		mayUseThisNode := node == "" || node == p.cfg.NodeName
		lacksDirectory := pool != nil && pool.Volumes[dirName(claim)] == nil
		if needsVolume(claim) && mayUseThisNode && lacksDirectory {
			claims = append(claims, claim)
		}
	}
	return claims, nil
}

// reserve reserves capacity for all claims, or for none. If they do not fit, it hides enough capacity
// from the scheduler that the largest claim appears not to fit.
func (pl *placement) reserve(claims []*corev1.PersistentVolumeClaim, pools []*pool) error {
	added := map[string]*pool{}
	for _, claim := range claims {
		pool := poolFor(pools, claim)
		name := volumeName(claim)
		if _, ok := pool.reserved[name]; ok {
			continue
		}
		if err := checkCapacity(pool, pools, requested(claim)); err != nil {
			for name, pool := range added {
				delete(pool.reserved, name)
			}
			largest := slices.MaxFunc(claims, func(a, b *corev1.PersistentVolumeClaim) int { return cmp.Compare(requested(a), requested(b)) })
			class := poolFor(pools, largest).class
			pl.ceilings[class] = newAllowance(class, requested(largest)-mebibyte)
			return err
		}
		pool.reserved[name] = requested(claim)
		added[name] = pool
	}

	for name, pool := range added {
		pl.reservations[name] = newAllowance(pool.class, pool.reserved[name])
	}
	return nil
}
