package writers

import (
	"context"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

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

	p := prediction{dirs: dirs, claims: live.Claims}
	subjects := sets.New[workload.Key]() // the workloads that the rule would apply to
	for _, autoscaler := range live.Autoscalers {
		p.add(autoscaler)
	}
	for _, pod := range live.Pods {
		isMirror := metav1.GetControllerOf(pod) != nil && workload.Of(pod).Kind == kindPod
		if isMirror {
			p.add(pod)
			subjects.Insert(podSetOf(pod).key)
		}
	}
	for _, key := range r.preload(live) {
		w, err := r.workload(ctx, key)
		if err != nil {
			return err
		}
		if w.managed {
			subjects.Insert(key)
		}
		if !w.allowsCopies() {
			// Both versions count: the workload may be stopped, or scaled with kubectl.
			p.addWorkload(w.live, w.release)
			p.addWorkload(w.declared, w.release)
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
