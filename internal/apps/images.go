package apps

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// pinsAnnotation replaces the pods of a workload when only its digests change. It is in the pod template.
const pinsAnnotation = "holdfast.dev/images-digest"

// pinnableImages returns the images that are pinned: those of Deployments, StatefulSets and DaemonSets.
func pinnableImages(docs ...manifest.Document) []rollout.Image {
	var images []rollout.Image
	for _, d := range docs {
		if rollout.IsLongRunning(d.Key) {
			images = append(images, rollout.ImagesOf(d)...)
		}
	}
	return images
}

// desiredImages returns [control.Application.DesiredImages].
func (a *application) desiredImages() []string {
	names := sets.New[string]()
	for _, d := range a.allDocuments() {
		for _, image := range rollout.ImagesOf(d) {
			names.Insert(image.Container.Image)
		}
	}
	if a.Rollback != nil {
		if left := a.Numbered(a.Rollback.Number); left != nil {
			for _, pin := range left.Images {
				written, _, _ := strings.Cut(pin, "@")
				names.Insert(written)
			}
		}
	}
	return sets.List(names)
}

// refreshPins drops the pins of the images that a plan removes, and resolves the tags in p.refresh.
func (c *Controller) refreshPins(ctx context.Context, p *plan) error {
	var pins revision.Pins
	for _, image := range pinnableImages(p.edit.After...) {
		digest := p.to.Pins.Get(image)
		if digest != "" && slices.Contains(p.refresh, image.Container.Image) {
			latest, err := c.resolveTag(ctx, p, image)
			if err != nil {
				return imageError(image, err)
			}
			digest = c.unlessRejected(ctx, p, image, latest)
		}
		pins = pins.With(image, digest)
	}
	p.setPins(pins)
	return nil
}

// resolveTag returns the digest that a tag has now. Except in a dry run, it pulls the image.
func (c *Controller) resolveTag(ctx context.Context, p *plan, image rollout.Image) (string, error) {
	request, err := c.request(ctx, p, image)
	if err != nil {
		return "", err
	}
	if p.dryRun {
		return c.cfg.Pins.Peek(ctx, request)
	}
	defer c.images.await(p.application, request)()
	return c.cfg.Pins.Latest(ctx, request)
}

// unlessRejected returns the digest that a tag has resolved to, or the active revision's if that was rolled back.
func (c *Controller) unlessRejected(ctx context.Context, p *plan, image rollout.Image, digest string) string {
	active := p.from.Pins.Of(image.Container.Image)
	if len(active) == 0 {
		active = p.fallbackPins.Of(image.Container.Image)
	}
	if len(active) == 0 || slices.Contains(active, digest) || !c.cfg.Pins.IsAmong(ctx, image.Container.Image, digest, p.rejected[image.Container.Image]) {
		return digest
	}
	p.skipped = p.skipped.With(image, digest)
	return cmp.Or(p.from.Pins.Get(image), active[0])
}

// unpin drops the pins that a new rollout resolves again by their pull policy.
func (p *plan) unpin(images []rollout.Image) {
	for _, image := range images {
		if !p.exact && !image.KeepsDigest && image.Container.ImagePullPolicy == v1.PullAlways && !slices.Contains(p.refresh, image.Container.Image) {
			p.setPins(p.to.Pins.With(image, ""))
		}
	}
}

func (p *plan) setPins(pins revision.Pins) {
	p.to.Pins = pins
	p.edit.Repinned = nil
	for _, image := range pinnableImages(p.edit.After...) {
		if old := p.from.Pins.Get(image); old != "" && old != pins.Get(image) {
			p.edit.Repinned = append(p.edit.Repinned, image.Document.Key)
		}
	}
}

// pull makes the images of a plan available, and pins them.
func (c *Controller) pull(ctx context.Context, p *plan, images []rollout.Image) error {
	p.unpin(images)
	for _, image := range images {
		request, err := c.request(ctx, p, image)
		if err != nil {
			return imageError(image, err)
		}

		request.Digest = p.to.Pins.Get(image)
		digest, err := c.resolve(ctx, p, request)
		if err == nil && request.Digest == "" {
			digest = c.unlessRejected(ctx, p, image, digest)
		}
		if err != nil && !p.exact && request.Digest != "" && request.Digest == p.from.Pins.Get(image) {
			request.Digest = "" // the old image is gone, which must not hold an edit for ever
			digest, err = c.resolve(ctx, p, request)
		}
		if err != nil {
			return imageError(image, err)
		}
		if rollout.IsLongRunning(image.Document.Key) {
			p.setPins(p.to.Pins.With(image, digest))
		}
	}
	c.prefetch(ctx, p, p.edit.HookImages())
	p.to.Describe(p.edit.After)
	p.pulled = true
	return nil
}

// request returns the request for an image, with the credentials that its pod will have.
func (c *Controller) request(ctx context.Context, p *plan, image rollout.Image) (pinning.Request, error) {
	request := pinning.Request{Pod: new(*image.Pod), Container: image.Container}
	if err := c.cfg.Cluster.AddPullSecrets(ctx, p.edit.After, request.Pod); err != nil {
		return request, err
	}

	for _, ref := range request.Pod.Spec.ImagePullSecrets {
		if d, ok := rollout.Find(p.edit.After, manifest.Key{Kind: "Secret", Namespace: request.Pod.Namespace, Name: ref.Name}); ok {
			secret, err := c.cfg.Applier.Secret(d)
			if err != nil {
				return request, err
			}
			request.Secrets = append(request.Secrets, secret)
		}
	}
	return request, nil
}

func imageError(image rollout.Image, err error) error {
	problem := image.Document.Problem(manifest.ReasonImageUnavailable, image.Field, err.Error(), "correct the image or make it available")
	problem.Image = image.Container.Image
	return &fetchError{problem: problem, pull: err}
}

// observeImages compares the pins of the applied revision with what its pods run. A missing pin is taken from
// a pod, and a new revision replaces the pods that run another image. rolling is set if pods may have to be
// replaced yet, and pinned if no pod is left to learn from.
func (c *Controller) observeImages(ctx context.Context, a *application, s *rollout.Snapshot) (rolling, pinned bool, err error) {
	pinned = true
	for _, d := range a.objects {
		if !rollout.IsLongRunning(d.Key) || !c.cfg.Pins.Enabled() {
			continue
		}
		template, pods := s.Current(d.Key)
		if template == nil {
			rolling = rolling || (a.Phase == revision.RollingBack && a.progress.Rejection == nil)
			pinned = false
			continue
		}

		outdated := false
		for _, pod := range pods {
			pinned = pinned && pod.Status.Phase != v1.PodPending
			running := c.cfg.Pins.Running(ctx, pod)
			for image, digest := range running {
				pinned = pinned && !c.cfg.Pins.IsMissing(ctx, image, digest)
			}
			c.replaceLostPins(a, d, imagepin.Of(pod), running)
			outdated = a.learn(d, running) || outdated
		}

		id := revision.WorkloadID(d.Key)
		// The stamp differs at each activation, because an earlier attempt at these pins may have left its own.
		stamp := fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(nil, a.Active.Pins[id], a.Restarts[id], a.Active.Number, a.ReturnedAt.UnixMilli())))
		if outdated && a.Phase != revision.Good && template.Annotations[pinsAnnotation] != stamp {
			c.publishPins()
			if err := c.replacePods(ctx, d, pinsAnnotation, stamp); err != nil {
				return false, false, err
			}
			rolling = true
		}
	}
	return rolling, pinned, nil
}

// replaceLostPins records the images that a pod runs because those of its pins are lost. Otherwise each later
// start would need the registry.
func (c *Controller) replaceLostPins(a *application, d manifest.Document, pins, running pinning.Digests) {
	for _, image := range pinnableImages(d) {
		tag := image.Container.Image
		if pin := a.Active.Pins.Get(image); pin != "" && pin == pins[tag] && pin != running[tag] {
			c.cfg.Log.Warn("a pinned image is lost; recording the image that runs", "name", a.name, "image", tag, "from", pin, "to", running[tag])
			a.Active.Pins = a.Active.Pins.With(image, running[tag])
			a.dropChecks()
		}
	}
}

// learn pins the unpinned images of a workload to those that one of its pods runs. It reports whether the
// pod runs another image than a pinned one.
func (a *application) learn(d manifest.Document, running pinning.Digests) (outdated bool) {
	for _, image := range pinnableImages(d) {
		switch pin, digest := a.Active.Pins.Get(image), running[image.Container.Image]; {
		case pin == "":
			a.Active.Pins = a.Active.Pins.With(image, digest)
		case digest == "":
			// The pod of a failed restart has no pin, and would wait for the registry for ever.
			outdated = outdated || a.Phase == revision.RollingBack
		case digest != pin:
			outdated = true
		}
	}
	return outdated
}

// replacePods starts a rollout by setting an annotation of a workload's pod template. The annotation has a
// field manager of its own, so neither the applier nor Helm removes it. It is safe for concurrent use.
func (c *Controller) replacePods(ctx context.Context, d manifest.Document, annotation, value string) error {
	patch := fmt.Sprintf(`{"spec":{"template":{"metadata":{"annotations":{%q:%q}}}}}`, annotation, value)
	if err := c.patch(ctx, d.Key, patch); err != nil {
		return fmt.Errorf("replace the pods of %s: %w", d.Key, err)
	}
	return nil
}

// patch sends a merge patch for a workload. It is safe for concurrent use.
func (c *Controller) patch(ctx context.Context, key manifest.Key, patch string) error {
	resource := schema.GroupVersionResource{Group: key.Group, Version: "v1", Resource: strings.ToLower(key.Kind) + "s"}
	opts := metav1.PatchOptions{FieldManager: "holdfast-rollout"}
	_, err := c.cfg.Metadata.Resource(resource).Namespace(key.Namespace).Patch(ctx, key.Name, types.MergePatchType, []byte(patch), opts)
	return err
}

// publishPins pins the active revisions, and retains the images of the last good revisions before them.
func (c *Controller) publishPins() {
	workloads := map[health.Object]pinning.Workload{}
	var retained []pinning.Digests
	for _, a := range slices.Concat(c.removed.apps, c.sorted()) {
		if a.Active == nil {
			continue
		}
		if !c.cfg.Pins.Enabled() {
			a.Active.Pins = nil // they would be outdated when pinning is turned on again
		}
		for id, digests := range a.Active.Pins {
			kind, rest, _ := strings.Cut(id, "/")
			namespace, name, _ := strings.Cut(rest, "/")
			workloads[health.Object{Kind: kind, Namespace: namespace, Name: name}] = pinning.Workload{Digests: digests, RestartedAt: a.Restarts[id]}
		}
		if good := a.LastGood(); good != nil {
			for _, id := range slices.Sorted(maps.Keys(good.Pins)) {
				retained = append(retained, good.Pins[id])
			}
		}
	}
	c.cfg.Pins.Set(workloads, retained)
}

// OnImagesImported repeats failed and running pulls at once, and makes a revision of each moved tag. It never blocks.
func (c *Controller) OnImagesImported(refs []string) {
	c.images.addImported(refs)
	c.wake.Notify()
}

func (c *Controller) noteImports() {
	refs := c.images.takeImported()
	if len(refs) == 0 {
		return
	}

	isImported := func(image string) bool {
		return slices.ContainsFunc(refs, func(ref string) bool { return pinning.SameImage(image, ref) })
	}
	for _, a := range c.apps {
		a.onInputChanged()
		if c.images.awaits(a.name, isImported) {
			a.dropChecks() // their pull may wait long for a registry that does not respond
		}
		for _, tag := range a.pinnedTags() {
			if isImported(tag) {
				a.Imported = sets.List(sets.New(a.Imported...).Insert(tag))
				drop(&a.forward)
			}
		}
	}
}

func (a *application) pinnedTags() []string {
	var tags []string
	if a.Active != nil {
		for _, digests := range a.Active.Pins {
			tags = slices.AppendSeq(tags, maps.Keys(digests))
		}
	}
	return tags
}
