package checkpoint

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// listPoll is the poll interval while waiting for the first relist, in which the kubelet lists the
// runtime's pods.
const listPoll = 20 * time.Millisecond

// restored is the outcome of Restore.
type restored struct {
	contact contact
	pods    map[types.UID]bool
	skipped []string // namespace/name of the pods not started because the checkpoint is too old
	age     time.Duration
	at      time.Time // when Restore was called; zero if never
}

// unusable describes a file that exists and cannot be used.
type unusable struct {
	key checkpointfile.Key
	failure
}

// Restore returns the pods that the node ran at the last contact, to be run without a new
// admission. It omits pods whose file is unreadable and, if the checkpoint is too old, pods that
// are not already running; Problems reports both. It waits for the first relist, and returns nil if
// ctx is done before that.
func (c *Checkpointer) Restore(ctx context.Context) []*v1.Pod {
	for !c.cfg.RuntimeListed() {
		if !retry.Sleep(ctx, listPoll) {
			return nil
		}
	}

	files, err := c.cfg.Store.Files()
	if err != nil {
		c.cfg.Log.Warn("cannot read checkpoint", "err", err)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.mu.failure = failure{err, time.Now()}
		return nil
	}

	r := restored{pods: map[types.UID]bool{}, at: time.Now()}
	var pods []*v1.Pod
	for i := range files {
		f := &files[i]
		switch {
		case f.Err != nil: // reported below
		case f.Key.Kind == checkpointfile.LastContact:
			f.Err = json.Unmarshal(f.Object, &r.contact)
		case f.Key.Kind == checkpointfile.Pod:
			pod := &v1.Pod{}
			f.Err = json.Unmarshal(f.Object, pod)
			if f.Err == nil {
				pods = append(pods, pod)
			}
		}
		if f.Err != nil {
			c.cfg.Log.Warn("cannot use checkpoint file", "object", f.Key.String(), "file", f.Name, "err", f.Err)
			c.markUnusable(*f)
		}
	}

	slices.SortFunc(pods, func(a, b *v1.Pod) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.UID, b.UID))
	})
	r.age = ageOf(r.contact, r.at)
	pods = slices.DeleteFunc(pods, func(pod *v1.Pod) bool {
		beingDeleted := pod.DeletionTimestamp != nil
		skip := c.tooOld(r) && !c.cfg.IsRunning(pod.UID) && !beingDeleted
		if skip {
			r.skipped = append(r.skipped, pod.Namespace+"/"+pod.Name)
		} else {
			r.pods[pod.UID] = true
		}
		return skip
	})
	if len(pods)+len(r.skipped) > 0 {
		c.cfg.Log.Warn("API server is unreachable; running pods from the checkpoint", "pods", len(pods), "rejected", len(r.skipped), "lastContact", r.contact.LastContact)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.restored = r
	return pods
}

// ageOf returns the time since the last contact: by the wall clock, or the node's uptime without
// contact if that is longer. The latter covers a clock that was set back.
func ageOf(a contact, now time.Time) time.Duration {
	return max(now.Sub(a.LastContact), a.Offline)
}

// tooOld reports whether the checkpoint is too old to start pods from. An unknown age counts as too
// old.
func (c *Checkpointer) tooOld(r restored) bool {
	hasLimit := c.cfg.MaxAge > 0
	ageUnknown := r.contact.LastContact.IsZero()
	return hasLimit && (ageUnknown || r.age > c.cfg.MaxAge)
}

// Restored reports whether a pod runs from the checkpoint: it was restored, and the API server has
// not delivered the node's pods since.
func (c *Checkpointer) Restored(uid types.UID) bool {
	c.mu.Lock()
	wasRestored := c.mu.restored.pods[uid]
	c.mu.Unlock()
	if !wasRestored {
		return false
	}
	_, podsDelivered := c.cfg.Pods()
	return !podsDelivered
}

// Since returns the time of the checkpoint from which the node runs its pods. ok is false if none
// were restored or the API server has responded since.
func (c *Checkpointer) Since() (lastContact time.Time, ok bool) {
	if c == nil {
		return time.Time{}, false
	}
	c.mu.Lock()
	r := c.mu.restored
	c.mu.Unlock()
	if r.at.IsZero() || len(r.pods)+len(r.skipped) == 0 {
		return time.Time{}, false
	}
	_, podsDelivered := c.cfg.Pods()
	return r.contact.LastContact, !podsDelivered
}

// Problems reports pods that run from the checkpoint, pods that were not started from it, and files
// that cannot be read or written.
func (c *Checkpointer) Problems() []health.Problem {
	if c == nil {
		return nil
	}
	_, podsDelivered := c.cfg.Pods()
	c.mu.Lock()
	defer c.mu.Unlock()
	var problems []health.Problem
	if r := c.mu.restored; !podsDelivered {
		problems = append(problems, c.restoredProblems(r)...)
	}

	for name, u := range c.mu.unusable {
		problems = append(problems, health.Problem{
			Code:     health.CheckpointFailed,
			Severity: health.Error,
			Object:   health.ParseObject(cmp.Or(u.key.String(), "File "+name)),
			Message:  "cannot use its checkpoint: " + explain(u.err),
			Since:    u.since,
		})
	}

	if f := c.mu.failure; f.err != nil {
		problems = append(problems, health.Problem{
			Code:     health.CheckpointFailed,
			Severity: health.Error,
			Object:   health.Object{Kind: "Checkpoint"},
			Message:  "cannot be updated: " + f.err.Error(),
			Since:    f.since,
		})
	}
	return problems
}

func (c *Checkpointer) restoredProblems(r restored) []health.Problem {
	var problems []health.Problem
	when := "an unknown time"
	if !r.contact.LastContact.IsZero() {
		when = r.contact.LastContact.UTC().Format(time.RFC3339)
	}
	if len(r.pods) > 0 {
		problems = append(problems, health.Problem{
			Code:     health.RunningFromCheckpoint,
			Severity: health.Error,
			Object:   health.Object{Kind: "Pods"},
			Since:    r.at,
			Message:  fmt.Sprintf("%d running from the checkpoint of %s because the API server has not responded since startup", len(r.pods), when),
		})
	}

	if len(r.skipped) > 0 {
		problems = append(problems, health.Problem{
			Code:     health.RunningFromCheckpoint,
			Severity: health.Error,
			Object:   health.Object{Kind: "Checkpoint"},
			Since:    r.at,
			Message: fmt.Sprintf(
				"taken at %s, %v old, which exceeds the limit of %v; not started: %s. They start when the API server responds, or with a longer maxAge",
				when, r.age.Round(time.Minute), c.cfg.MaxAge, strings.Join(r.skipped, ", ")),
		})
	}
	return problems
}

// markUnusable records the error of a file, for Problems to report.
func (c *Checkpointer) markUnusable(f checkpointfile.File) {
	c.mu.Lock()
	defer c.mu.Unlock()
	u, ok := c.mu.unusable[f.Name]
	if !ok {
		u.since = time.Now()
	}
	u.key = f.Key
	u.err = f.Err
	c.mu.unusable[f.Name] = u
}

// markUsable clears the error of a file that was rewritten or removed.
func (c *Checkpointer) markUsable(file string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.mu.unusable, file)
}
