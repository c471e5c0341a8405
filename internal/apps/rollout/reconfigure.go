package rollout

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// A Reconfiguration is a change of the ConfigMaps or Secrets of a workload that has not run yet. It is pending
// until those objects have been applied. [Settle] then either has the pods replaced, or records the containers
// that keep running.
//
// Only an edit of documents or the end of a pause causes a Reconfiguration. So nothing restarts when a
// controller rewrites an object, or when the node adopts the setting.
type Reconfiguration struct {
	Workload manifest.Key `json:"workload"`
	// Time is when the edit was activated, and From is the digest of the revision before it.
	Time time.Time `json:"time"`
	From string    `json:"from"`
	// Replace is set if the pods are to be replaced.
	Replace bool `json:"replace,omitempty"`
	// NewTemplate is set if the edit changes the pod template too, which usually replaces the pods already.
	NewTemplate bool `json:"newTemplate,omitempty"`
	// Drift is set if the change reverts what kubectl has set. That changes no stamp.
	Drift bool `json:"drift,omitempty"`
	// Mounted names the changed objects that the pods mount. The kubelet itself reports an outdated environment.
	Mounted []string `json:"mounted,omitempty"`
	// Containers are the IDs of the containers that were left running. It is empty while the change is pending.
	Containers []string `json:"containers,omitempty"`

	// compared is set if the change may turn out to be none; see [WithoutUnchanged].
	compared []liveUse
}

// IsPending reports whether [Settle] has yet to decide on the pods.
func (r Reconfiguration) IsPending() bool { return len(r.Containers) == 0 }

// restartPolicyOf returns the value of [RestartAnnotation] on a workload, or else on its pod template, which is
// all that many charts let their users annotate.
func restartPolicyOf(d manifest.Document) string {
	var inTemplate string
	if pod, _ := d.Pod(); pod != nil {
		inTemplate = pod.Annotations[RestartAnnotation]
	}
	return cmp.Or(d.Meta().GetAnnotations()[RestartAnnotation], inTemplate)
}

// restartsOnEdit reports whether the pods of a workload are replaced when their configuration is edited.
func (e Edit) restartsOnEdit(d manifest.Document) bool {
	policy := restartPolicyOf(d)
	return policy == "true" || (policy != "false" && e.RestartOnChange)
}

// RestartCauses returns the ConfigMaps and Secrets for whose change the edit replaces the pods of a workload.
func (e Edit) RestartCauses(d manifest.Document) []manifest.Key {
	if !e.restartsOnEdit(d) {
		return nil
	}
	var keys []manifest.Key
	for _, u := range e.changedUses(d) {
		if key := keyOf(u.Object); !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// changedUses returns the places at which the pods of a workload get values that the edit changes. An object or a
// key that the pods require and that the edit removes is retained for them, and so does not count.
func (e Edit) changedUses(d manifest.Document) []podvolumes.Use {
	return slices.DeleteFunc(usesOf(d), func(u podvolumes.Use) bool {
		old, wasDefined := Find(e.Before, keyOf(u.Object))
		definition, isDefined := Find(e.After, keyOf(u.Object))
		if !isDefined || (!wasDefined && !u.Optional) {
			return true
		}
		return !changesValues(u, DataOf(old.Object), DataOf(definition.Object))
	})
}

// usesOf returns the places at which the pods of a workload get values from ConfigMaps and Secrets.
func usesOf(d manifest.Document) []podvolumes.Use {
	pod, _ := d.Pod()
	if pod == nil || !IsLongRunning(d.Key) {
		return nil
	}
	pod.Namespace = d.Key.Namespace
	return podvolumes.Uses(pod)
}

func changesValues(u podvolumes.Use, before, after Data) bool {
	if len(u.Items) == 0 {
		return !maps.EqualFunc(before, after, bytes.Equal)
	}
	return slices.ContainsFunc(u.Items, func(item v1.KeyToPath) bool {
		old, existed := before[item.Key]
		value, exists := after[item.Key]
		return (exists || u.Optional) && (existed != exists || !bytes.Equal(old, value))
	})
}

// Reconfigure returns earlier together with the reconfigurations of an edit that is being activated. from is
// [Reconfiguration.From].
func (e Edit) Reconfigure(earlier []Reconfiguration, from string, now time.Time) []Reconfiguration {
	all := slices.Clone(earlier)
	for _, effect := range e.Effects() {
		d := effect.Document
		uses := e.changedUses(d)
		if len(uses) == 0 || restartPolicyOf(d) == "false" {
			continue
		}

		r := Reconfiguration{Workload: d.Key, Time: now, From: from, Replace: len(e.RestartCauses(d)) > 0, compared: e.onlyRenderedSecrets(uses)}
		if old, existed := Find(e.Before, d.Key); !effect.Foreign {
			r.NewTemplate = !existed || changesTemplate(manifest.Edit{Old: old, New: d})
		}
		mounted := sets.New[string]()
		for _, u := range uses {
			if u.AsFiles {
				mounted.Insert(string(u.Object.Kind) + " " + u.Object.Name)
			}
		}
		if i := slices.IndexFunc(all, func(o Reconfiguration) bool { return o.Workload == d.Key && o.IsPending() }); i >= 0 {
			r.From = all[i].From
			r.compared = joinCompared(all[i].compared, r.compared)
			mounted.Insert(all[i].Mounted...)
			all = slices.Delete(all, i, i+1)
		}
		r.Mounted = sets.List(mounted)
		all = append(all, r)
	}
	return all
}

// WithoutIdle returns the reconfigurations other than those of the idle workloads among own. It must be called before own
// is applied. An idle workload does not exist or has no replicas, as after a stop. It gets its next pod only when own has
// been applied, ConfigMaps and Secrets first, so that pod needs no restart. [Settle] cannot always tell that later,
// because the API has the time of a creation only in whole seconds.
func (c *Cluster) WithoutIdle(ctx context.Context, all []Reconfiguration, own []manifest.Document) []Reconfiguration {
	if !slices.ContainsFunc(all, Reconfiguration.IsPending) {
		return all
	}
	s, err := c.Snapshot(ctx)
	if err != nil {
		return all // A needless restart is better than an outdated value.
	}
	return slices.DeleteFunc(slices.Clone(all), func(r Reconfiguration) bool {
		_, isOwn := Find(own, r.Workload)
		w := s.workloadOf(r.Workload)
		return isOwn && (w.object == nil || (!w.stale && !s.MayWrite(r.Workload)))
	})
}

// A Settlement is what remains to be done about reconfigurations.
type Settlement struct {
	// Replace are those whose pods must be replaced now, and Remaining those to remember after that.
	Replace, Remaining []Reconfiguration
	// Waiting is set while a controller has yet to see its workload.
	Waiting bool
}

// Settle decides on reconfigurations whose objects have been applied. The workloads in paused are not changed.
func Settle(all []Reconfiguration, s *Snapshot, paused sets.Set[manifest.Key]) Settlement {
	var result Settlement
	recorded := sets.New[string]() // a container belongs to the first change that it has missed
	for _, r := range all {
		w := s.workloads[ObjectOf(r.Workload)]
		switch {
		case w == nil:
			continue
		case !r.IsPending():
			r.Containers = sets.List(runningContainers(w.pods()).Intersection(sets.New(r.Containers...)))
		case w.created.After(r.Time) && !w.created.After(s.now):
			// The workload was created after its configuration, as at the start of a stopped application.
		case w.stale:
			result.Waiting = true
			result.Remaining = append(result.Remaining, r)
			continue
		case !r.Replace || w.manual || paused.Has(r.Workload):
			r.Containers = sets.List(runningContainers(r.outdatedPods(w)).Difference(recorded))
		case s.Stamp(r.Workload) != "" && !r.Drift:
			// The new stamp has replaced the pods.
		case !r.NewTemplate || len(r.outdatedPods(w)) > 0:
			result.Replace = append(result.Replace, r)
		}

		if len(r.Containers) > 0 && len(r.Mounted) > 0 {
			recorded.Insert(r.Containers...)
			result.Remaining = append(result.Remaining, r)
		}
	}
	return result
}

// outdatedPods returns the pods that may have read the old values, and that their controller retains. Even a new
// template has such pods if it is that of a ReplicaSet which a failed rollout has left running.
func (r Reconfiguration) outdatedPods(w *workload) []*v1.Pod {
	pods := slices.Clone(w.current)
	if w.manual {
		pods = w.pods()
	}
	return slices.DeleteFunc(pods, func(pod *v1.Pod) bool {
		isNew := !pod.CreationTimestamp.Time.Before(r.Time.Truncate(time.Second))
		return !kubeworkload.IsActive(pod) || (r.NewTemplate && isNew)
	})
}

func runningContainers(pods []*v1.Pod) sets.Set[string] {
	ids := sets.New[string]()
	for _, pod := range pods {
		for _, status := range workloads.ContainerStatuses(pod) {
			if status.State.Running != nil {
				ids.Insert(status.ContainerID)
			}
		}
	}
	return ids
}
