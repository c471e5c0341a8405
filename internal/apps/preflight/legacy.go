package preflight

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// This file checks the edits that were pending when the node was upgraded from 0.6.0 or earlier.

// checkInherited holds an edit that was pending at an upgrade, if it changes what the earlier release checked.
func (r *run) checkInherited(context.Context) error {
	if !r.Inherited {
		return nil
	}
	removesKey := slices.ContainsFunc(r.found.Data.LeftBehind, func(l datacheck.LeftBehind) bool { return l.Key != "" })
	if r.First || removesKey || !formerlyChecked(r.Before).Equal(formerlyChecked(r.After)) {
		at := max(slices.IndexFunc(r.Sources, func(d manifest.Document) bool { return rollout.IsWorkload(d.Key) }), 0)
		r.hold(r.Sources[at], "", "the change was pending when Holdfast was upgraded, and the earlier release may have held it to protect data or a port",
			"if you still want it, give the annotation "+rollout.RetryAnnotation+" a new value, or make any other edit")
	}
	return nil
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
