package apps

import (
	"context"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// publish passes the active revisions to the applier and to Helm.
func (c *Controller) publish(ctx context.Context, snapshot snapshotFunc) error {
	apps := c.sorted()
	desired := desiredObjects(apps, c.input)
	desired.Prune = desired.Prune && !c.locked
	all := desired.Documents
	desired.Documents = c.plain(all)

	var err error
	if desired.Stamps, err = c.stamper.stamps(ctx, desired.Documents, snapshot); err != nil {
		return err
	}

	c.reservePorts(apps)
	c.places.set(keptPlacesOf(apps))
	c.publishPins() // before any pod of a new revision can exist
	c.publishDeclarations()
	c.cfg.Applier.Update(desired)
	if c.cfg.Charts != nil {
		c.cfg.Charts.Update(all, desiredReleases(apps), desired.Prune)
	}
	return nil
}

// applies reports whether the applier may create or change an object of the active revision. What kubectl has
// changed in the other objects of a paused application stays.
func (a *application) applies(key manifest.Key) bool {
	return a.run == following || (a.run == reviving && slices.Contains(a.revived, key))
}

// desiredObjects returns the documents of the active revisions, and what must be left alone.
func desiredObjects(apps []*application, in *input) applier.Desired {
	desired := applier.Desired{
		Documents:    slices.Clone(in.staticPods),
		Frozen:       sets.New[manifest.Key](),
		RetainedKeys: map[manifest.Key][]string{},
		Applications: in.owners,
		Prune:        in.prune,
	}
	active := map[manifest.Key]manifest.Document{}
	for _, a := range apps {
		for _, d := range a.documents() {
			desired.Documents = append(desired.Documents, d)
			active[d.Key] = d
			if !a.applies(d.Key) {
				desired.Frozen.Insert(d.Key)
			}
		}
		// The remedy for an immutable field is to delete the object, which must not return as it was.
		desired.Frozen.Insert(a.forward.immutable()...)
	}

	for _, a := range apps {
		a.retain(&desired, active, in)
	}
	return desired
}

// retain protects the objects and keys of an application that are in no active revision, but may be needed.
func (a *application) retain(desired *applier.Desired, active map[manifest.Key]manifest.Document, in *input) {
	retainObject := func(key manifest.Key) {
		if _, isActive := active[key]; !isActive {
			desired.Frozen.Insert(key)
		}
	}

	// An object of a pending change exists if a record was lost.
	if a.source != nil && a.Rollback == nil && (a.Active == nil || a.run != following) {
		for _, d := range a.source.Documents {
			retainObject(d.Key)
		}
	}
	if a.Active == nil {
		return
	}

	for _, key := range a.Active.Adopted {
		retainObject(key)
	}

	needs := a.Active.Needs
	if a.Fallback != nil {
		needs = slices.Concat(needs, a.Fallback.Needs)
		inTheWay := rollout.Edit{Before: a.Fallback.Documents, After: a.Active.Documents}.InTheWay()
		for _, d := range a.Fallback.Documents {
			if _, isPruned := rollout.Find(inTheWay, d.Key); !isPruned {
				retainObject(d.Key)
			}
		}
	}

	// Another application may define what the pods need. It is taken from them only if the sources say so
	// for both applications.
	for _, need := range needs {
		if in.owners[need.Object] != "" || a.Fallback != nil || !a.runsSource() {
			retainObject(need.Object)
		}
		d, isActive := active[need.Object]
		data := rollout.DataOf(d.Object)
		for _, key := range need.Keys {
			if _, defined := data[key]; isActive && !defined {
				desired.RetainedKeys[need.Object] = append(desired.RetainedKeys[need.Object], key)
			}
		}
	}
}

func desiredReleases(apps []*application) map[string]helmchart.Goal {
	var goals map[string]helmchart.Goal
	for _, a := range apps {
		if a.Active == nil {
			continue
		}
		immutable := len(a.forward.immutable()) > 0
		for release, digest := range a.Active.Charts {
			if goals == nil {
				goals = map[string]helmchart.Goal{}
			}
			goals[release] = helmchart.Goal{
				Digest:    digest,
				Restore:   a.Active.Restored,
				Replaced:  a.Active.Replaced,
				Adopted:   a.Active.Adopted,
				Rejected:  a.Rejected(release),
				Frozen:    (a.run != following && a.run != reviving) || immutable,
				Stopped:   a.StoppedWorkloads,
				Immutable: immutable,
				Watched:   a.Fallback != nil,
			}
		}
	}
	return goals
}
