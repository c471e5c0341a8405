package apps

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// An edit is inherited if it was pending when the node was upgraded from 0.6.0 or earlier. Those releases held more
// edits of volumes, replicas and ports, and did not record which. The owner may have forgotten such an edit, so the
// upgrade must not apply it. The store has the digests of the inherited sources, and any change of the files ends that.

// reviewInherited finds the inherited edits after an upgrade, and forgets those whose files have changed.
func (c *Controller) reviewInherited(ctx context.Context) error {
	digests, known := c.store.Inherited()
	if known && len(digests) == 0 {
		return nil
	}

	var pending []string
	for _, a := range c.sorted() {
		if err := c.readSource(ctx, a); err != nil {
			return err
		}
		if a.desired != nil && (known || c.mayBeInherited(a)) {
			pending = append(pending, a.desired.Digest())
		}
	}
	switch {
	case !known:
		c.store.SetInherited(pending)
	case c.input.prune && !c.locked: // otherwise some files may be missing from the input
		c.store.SetInherited(sets.List(sets.New(digests...).Intersection(sets.New(pending...))))
	}
	return nil
}

// mayBeInherited reports whether the earlier release may have been holding the source of an application. Whether
// it could hold an edit of a running application shows only once the charts are rendered; see [plan.heldByUpgrade].
func (c *Controller) mayBeInherited(a *application) bool {
	docs := a.desired.Documents
	switch {
	case a.run == stopped, rollout.SkipsPreflight(docs):
		return false
	case a.Active != nil:
		return a.Change(revision.Facts{Source: a.desired.Digest()}) == revision.Edited
	}

	// A first revision was held if it was a copy, which needs the chart or the data of another application.
	sharesChart := slices.ContainsFunc(c.sorted(), func(other *application) bool {
		return other != a && helmchart.ShareChart(other.documents(), docs)
	})
	return sharesChart || slices.ContainsFunc(docs, func(d manifest.Document) bool {
		pod, _ := d.Pod()
		return rollout.IsServer(d.Key) && pod != nil && slices.ContainsFunc(poddata.Written(d.Key.Namespace, &pod.Spec), func(l poddata.Location) bool {
			claim, _, _ := l.Claim()
			_, isOwn := rollout.Find(docs, manifest.Key{Kind: "PersistentVolumeClaim", Namespace: claim.Namespace, Name: claim.Name})
			return !isOwn
		})
	})
}

func (c *Controller) isInherited(source string) bool {
	digests, _ := c.store.Inherited()
	return slices.Contains(digests, source)
}

// heldByUpgrade returns a problem if a plan is inherited, and changes what the former checks looked at.
func (p plan) heldByUpgrade() []manifest.Problem {
	if !p.inherited {
		return nil
	}
	removesKey := slices.ContainsFunc(p.to.LeftBehind, func(l datacheck.LeftBehind) bool { return l.Key != "" })
	if !p.isFirst() && !removesKey && formerlyChecked(p.edit.Before).Equal(formerlyChecked(p.edit.After)) {
		return nil
	}
	at := max(slices.IndexFunc(p.to.Documents, func(d manifest.Document) bool { return rollout.IsWorkload(d.Key) }), 0)
	return []manifest.Problem{p.to.Documents[at].Problem(manifest.ReasonNotApplied, "",
		"the change was pending when Holdfast was upgraded, and the earlier release may have held it to protect data or a port",
		"if you still want it, give the annotation "+rollout.RetryAnnotation+" a new value, or make any other edit")}
}

// formerlyChecked describes the ports of documents, their data mounts, and the replicas that have those.
func formerlyChecked(docs []manifest.Document) sets.Set[string] {
	facts := sets.New[string]()
	for claim := range rollout.ClaimsOf(docs) {
		facts.Insert(claim.String())
	}
	for _, d := range docs {
		for _, port := range rollout.HostPortsOf(d) {
			facts.Insert(fmt.Sprint(port))
		}
		var obj struct{ Spec struct{ Replicas *int32 } }
		_ = json.Unmarshal(d.Written, &obj) // a kind with another spec has no replicas
		for _, m := range rollout.MountsOf(d) {
			if m.Location != "" {
				facts.Insert(fmt.Sprintln(d.Key, ptr.Deref(obj.Spec.Replicas, 1), m.Path, m.Location, m.Writable))
			}
		}
	}
	return facts
}
