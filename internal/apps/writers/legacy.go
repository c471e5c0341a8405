package writers

import (
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/cachedlist"
	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// Releases before 0.7.0 had no one-writer rule. This file decides whether a node that one of them has created adopts it.

// The backoff of the decision whether an upgraded node adopts the one-writer rule.
const minBackoff, maxBackoff = 250 * time.Millisecond, time.Minute

// An adoption is the decision of an upgraded node about the one-writer rule. It is zero until the node has decided.
type adoption struct {
	Adopted bool `json:"adopted,omitempty"`
	// DeclinedFor is a workload that would have waited.
	DeclinedFor string `json:"declinedFor,omitempty"`
}

// Run decides once whether an upgraded node adopts the one-writer rule. It returns nil when ctx is done.
func (a *Arbiter) Run(ctx context.Context) error {
	for attempt := 1; a.cfg.Enforced == nil && a.store.adoption() == (adoption{}); attempt++ {
		if err := a.adopt(ctx); err != nil {
			a.cfg.Log.Debug("cannot decide yet whether to allow only one writer", "err", err)
			if !retry.Sleep(ctx, retry.Backoff(attempt, minBackoff, maxBackoff)) {
				break
			}
		}
	}
	<-ctx.Done()
	return nil
}

// adopt records whether any workload would wait, as it is in the API or in its application's files.
func (a *Arbiter) adopt(ctx context.Context) error {
	r := a.newReader()
	if r.declared == nil || r.declared.Incomplete {
		return errUndeclared
	}
	live, err := workloads.List(ctx, a.cfg.Client, nil)
	if err != nil {
		return err
	}
	dirs, err := a.Directories(ctx)
	if err != nil {
		return err
	}
	// The namespaces are read after the workloads, so that each workload's namespace is known.
	namespaces, err := cachedlist.List[*v1.Namespace](ctx, nil, v1.SchemeGroupVersion.WithResource("namespaces"), a.cfg.Client.CoreV1().Namespaces().List)
	if err != nil {
		return fmt.Errorf("list the namespaces: %w", err)
	}
	policy, err := podsecurity.New(a.cfg.PodSecurity, namespaces)
	if err != nil {
		return err
	}

	p := prediction{dirs: dirs, claims: live.Claims, unsupplied: sets.New[workload.Key]()}
	subjects := sets.New[workload.Key]() // the owner's workloads, to which the rule would apply
	for _, autoscaler := range live.Autoscalers {
		p.add(autoscaler)
	}
	for _, pod := range a.cfg.StaticPods() { // A mirror pod proves nothing, because a user can imitate it.
		p.add(pod)
		subjects.Insert(podSetOf(pod).key)
	}
	for _, key := range r.preload(live) {
		w, err := r.workload(ctx, key)
		if err != nil {
			return err
		}
		isSupplied, err := r.isSupplied(ctx, w)
		if err != nil {
			return err
		}
		if isSupplied {
			subjects.Insert(key)
		} else {
			p.unsupplied.Insert(key)
		}
		if w.allowsCopies() {
			continue
		}

		// Both versions count: the workload may be stopped, or scaled with kubectl.
		p.addWorkload(w.declared, w.release)
		if template, _ := workload.Template(w.live); template == nil || policy.Admits(key.Namespace, template) {
			p.addWorkload(w.live, w.release)
		} else {
			// Any user of the namespace may have written the template. Only the pods that exist were admitted.
			p.addPodSet(existingPods(key, live.Pods), w.release)
		}
	}

	result := adoption{Adopted: true}
	for _, c := range p.conflicts() {
		if subjects.HasAny(c.Workload, c.Other) {
			result = adoption{DeclinedFor: c.Workload.String()}
			break
		}
	}
	a.store.setAdoption(result)
	return nil
}

// isSupplied reports whether a workload is in the owner's files, or in the record of one of the owner's releases.
// Unlike [workloadFacts.managed], it trusts no label or annotation.
func (r reader) isSupplied(ctx context.Context, w workloadFacts) (bool, error) {
	if w.declared != nil || !r.hasRecords(w) {
		return w.declared != nil, nil
	}
	key, _ := keyOf(w.key)
	return r.cfg.Releases.HasBoth(ctx, w.release, key, key)
}

// existingPods returns those of the pods that belong to a workload, and have not ended.
func existingPods(key workload.Key, pods []*v1.Pod) podSet {
	pods = slices.DeleteFunc(slices.Clone(pods), func(pod *v1.Pod) bool { return workload.Of(pod) != key || workloads.HasEnded(pod) })
	spec := func(replica int32) *v1.PodSpec { return &pods[int(replica)%len(pods)].Spec }
	return podSet{key: key, replicas: int32(len(pods)), spec: spec, hasOwnClaims: true}
}
