package rollout

import (
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// CheckStop returns an error if the removal of workloads would erase data that was meant for a persistent volume.
func (c *Cluster) CheckStop(ctx context.Context, objects []manifest.Document) error {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return err
	}
	var f Findings
	c.checkHiddenData(ctx, Edit{Before: objects}, s, &f)
	if len(f.Problems) > 0 {
		return fmt.Errorf("%s: %s; %s", f.Problems[0].Object, f.Problems[0].Message, f.Problems[0].Hint)
	}
	return nil
}

// checkHiddenData holds an edit that terminates a container whose data is in a VOLUME of its image, and not
// in the volume that the VOLUME hides. A restart is exempt, because it is the last step of the remedy.
func (c *Cluster) checkHiddenData(ctx context.Context, e Edit, s *Snapshot, f *Findings) {
	if c.HiddenData == nil || e.Restart {
		return
	}
	for _, d := range e.losingPods() {
		w := s.workloads[ObjectOf(d.Key)]
		if w == nil {
			continue
		}
		for _, pod := range w.pods() {
			if p := c.HiddenData(ctx, pod); p != nil {
				f.hold(d, "", fmt.Sprintf("terminating pod %s would erase %s: the image declares that path as a VOLUME, so its files are not in the mounted volume", pod.Name, p.Field), p.Hint)
			}
		}
	}
}

// losingPods returns the servers that the edit removes or scales down, or whose pods it replaces.
func (e Edit) losingPods() []manifest.Document {
	docs := e.Removed()
	for _, c := range e.Changed() {
		if replicasOf(c.New) < replicasOf(c.Old) {
			docs = append(docs, c.New)
		}
	}
	for _, effect := range e.effects() {
		if effect.replaces || (effect.changesConfig && RestartsOnChange(effect.doc)) {
			docs = append(docs, effect.doc)
		}
	}
	return slices.DeleteFunc(docs, func(d manifest.Document) bool { return !IsServer(d.Key) })
}
