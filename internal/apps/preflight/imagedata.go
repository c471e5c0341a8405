package preflight

import (
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// CheckStop returns an error if the removal of an application's workloads would erase data in a VOLUME of an image.
func (c *Checker) CheckStop(ctx context.Context, application string, objects []manifest.Document) error {
	s, err := c.Cluster.Snapshot(ctx)
	if err != nil {
		return err
	}
	r := &run{Checker: c, Request: Request{Edit: rollout.Edit{Before: objects}}, snapshot: s}
	if data := slices.DeleteFunc(r.imageData(ctx), func(d datacheck.ImageData) bool { return d.IsSmall }); len(data) > 0 {
		return fmt.Errorf("%s: container %s would lose its files in %s, which are in a VOLUME of its image; %s",
			data[0].Workload, data[0].Container, data[0].Path, datacheck.ImageDataRemedy(application, data[0].Path))
	}
	return nil
}

// imageData returns the data in the VOLUMEs of the containers that the edit terminates.
func (r *run) imageData(ctx context.Context) (all []datacheck.ImageData) {
	for _, d := range r.losingPods() {
		for _, pod := range r.snapshot.PodsOf(d.Key) {
			for _, data := range r.agent.ImageData(ctx, pod) {
				data.Workload = d.Key
				if !slices.Contains(all, data) {
					all = append(all, data)
				}
			}
		}
	}
	return all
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
