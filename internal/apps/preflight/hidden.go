package preflight

import (
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// CheckStop returns an error if the removal of workloads would erase data that was meant for a persistent volume.
func (c *Checker) CheckStop(ctx context.Context, objects []manifest.Document) error {
	s, err := c.Cluster.Snapshot(ctx)
	if err != nil {
		return err
	}
	r := &run{Checker: c, Request: Request{Edit: rollout.Edit{Before: objects}}, snapshot: s}
	if err := r.checkHiddenData(ctx); err != nil || len(r.found.holds) == 0 {
		return err
	}
	p := r.found.holds[0]
	return fmt.Errorf("%s: %s; %s", p.Object, p.Message, p.Hint)
}

// checkHiddenData holds an edit that terminates a container whose data is in a VOLUME of its image, and not
// in the volume that the VOLUME hides. A restart is exempt, because it is the last step of the remedy.
func (r *run) checkHiddenData(ctx context.Context) error {
	if r.Restart {
		return nil
	}
	for _, d := range r.losingPods() {
		for _, pod := range r.snapshot.PodsOf(d.Key) {
			if p := r.agent.HiddenData(ctx, pod); p != nil {
				r.hold(d, "", fmt.Sprintf("terminating pod %s would erase %s: the image declares that path as a VOLUME, so its files are not in the mounted volume", pod.Name, p.Field), p.Hint)
			}
		}
	}
	return nil
}

// losingPods returns the workloads that the edit removes or scales down, or whose pods it replaces.
func (r *run) losingPods() []manifest.Document {
	docs := r.Removed()
	for _, c := range r.Changed() {
		if rollout.ReplicasOf(c.New) < rollout.ReplicasOf(c.Old) {
			docs = append(docs, c.New)
		}
	}
	for _, effect := range r.Effects() {
		if effect.Replaces || (effect.ChangesConfig && rollout.RestartsOnChange(effect.Document)) {
			docs = append(docs, effect.Document)
		}
	}
	return slices.DeleteFunc(docs, func(d manifest.Document) bool { return !rollout.IsLongRunning(d.Key) })
}
