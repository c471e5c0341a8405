package apps

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// pinsAnnotation replaces the pods of a workload when only its digests change. It is in the pod template.
const pinsAnnotation = "holdfast.dev/images-digest"

// serverImages returns the images that are pinned: those of Deployments, StatefulSets and DaemonSets.
func serverImages(docs ...manifest.Document) []rollout.Image {
	var images []rollout.Image
	for _, d := range docs {
		if rollout.IsServer(d.Key) {
			images = append(images, rollout.ImagesOf(d)...)
		}
	}
	return images
}

// refreshPins drops the pins of the images that a plan removes, and resolves the tags in p.refresh.
func (c *Controller) refreshPins(ctx context.Context, p *plan) *manifest.Problem {
	latest := c.cfg.Pins.Latest
	if p.dryRun {
		latest = c.cfg.Pins.Peek
	}

	var pins revision.Pins
	for _, image := range serverImages(p.edit.After...) {
		digest := p.to.Pins.Get(image)
		if digest != "" && slices.Contains(p.refresh, image.Container.Image) {
			request, err := c.request(ctx, p, image)
			if err == nil {
				digest, err = latest(ctx, request)
			}
			if err != nil {
				return imageProblem(image, err)
			}
		}
		pins = pins.With(image, digest)
	}
	p.setPins(pins)
	return nil
}

// unpin drops the pins that a new rollout resolves again by their pull policy.
func (p *plan) unpin(images []rollout.Image) {
	for _, image := range images {
		if !p.exact && image.Container.ImagePullPolicy == v1.PullAlways && !slices.Contains(p.refresh, image.Container.Image) {
			p.setPins(p.to.Pins.With(image, ""))
		}
	}
}

func (p *plan) setPins(pins revision.Pins) {
	p.to.Pins = pins
	p.edit.Repinned = nil
	for _, image := range serverImages(p.edit.After...) {
		if old := p.from.Pins.Get(image); old != "" && old != pins.Get(image) {
			p.edit.Repinned = append(p.edit.Repinned, image.Document.Key)
		}
	}
}

// pull makes the images of a plan available, and pins them.
func (c *Controller) pull(ctx context.Context, p *plan, images []rollout.Image) *manifest.Problem {
	p.unpin(images)
	for _, image := range images {
		request, err := c.request(ctx, p, image)
		if err != nil {
			return imageProblem(image, err)
		}

		request.Digest = p.to.Pins.Get(image)
		digest, err := c.cfg.Pins.Resolve(ctx, request)
		if err != nil && !p.exact && request.Digest != "" && request.Digest == p.from.Pins.Get(image) {
			request.Digest = "" // the old image is gone, which must not hold an edit for ever
			digest, err = c.cfg.Pins.Resolve(ctx, request)
		}
		if err != nil {
			return imageProblem(image, err)
		}
		if rollout.IsServer(image.Document.Key) {
			p.setPins(p.to.Pins.With(image, digest))
		}
	}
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

func imageProblem(image rollout.Image, err error) *manifest.Problem {
	return new(image.Document.Problem(manifest.ReasonImageUnavailable, image.Field, err.Error(), "correct the image or make it available"))
}

// observeImages compares the pins of the applied revision with what its pods run. A missing pin is taken from
// a pod, and a new revision replaces the pods that run another image. rolling is set if pods may have to be
// replaced yet, and pinned if no pod is left to learn from.
func (c *Controller) observeImages(ctx context.Context, a *application, s *rollout.Snapshot) (rolling, pinned bool, err error) {
	pinned = true
	for _, d := range a.objects {
		if !rollout.IsServer(d.Key) || !c.cfg.Pins.Enabled() {
			continue
		}
		template, pods := s.Current(rollout.ObjectOf(d.Key))
		if template == nil {
			rolling = rolling || (a.Phase == revision.RollingBack && a.progress.Rejection == nil)
			pinned = false
			continue
		}
		if err := c.observeRestart(ctx, a, d, template.Annotations[pinning.RestartedAtAnnotation], s); err != nil {
			return false, false, err
		}

		outdated := false
		for _, pod := range pods {
			pinned = pinned && pod.Status.Phase != v1.PodPending
			outdated = a.learn(d, c.cfg.Pins.Running(ctx, pod)) || outdated
		}

		id := revision.WorkloadID(d.Key)
		stamp := fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(nil, a.Active.Pins[id], a.Restarts[id])))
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

// learn pins the unpinned images of a workload to those that one of its pods runs. It reports whether the
// pod runs another image than a pinned one.
func (a *application) learn(d manifest.Document, running pinning.Digests) (outdated bool) {
	for _, image := range serverImages(d) {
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

// observeRestart makes a revision of a "kubectl rollout restart" that resolves a tag again. The rollout has
// begun already, so the revision is not checked, and learns its pins from the new pods.
func (c *Controller) observeRestart(ctx context.Context, a *application, d manifest.Document, restartedAt string, s *rollout.Snapshot) error {
	id := revision.WorkloadID(d.Key)
	if restartedAt == a.Restarts[id] {
		return nil
	}

	p := planImages(a, nil)
	p.edit = rollout.Edit{Before: a.objects, After: a.objects}
	p.unpin(serverImages(d))
	if pod, _ := d.Pod(); len(p.edit.Repinned) > 0 && restartedAt != pod.Annotations[pinning.RestartedAtAnnotation] {
		if a.Trial != nil && a.Trial.Healthy {
			a.Accept()
		}
		if err := c.apply(ctx, a, p, func() (*rollout.Snapshot, error) { return s, nil }); err != nil {
			return err
		}
		a.Trial.Backdate()
	}

	a.Restarts = maps.Collect(maps.All(a.Restarts))
	a.Restarts[id] = restartedAt
	return nil
}

// replacePods starts a rollout by setting an annotation of a workload's pod template. The annotation has a
// field manager of its own, so neither the applier nor Helm removes it. It is safe for concurrent use.
func (c *Controller) replacePods(ctx context.Context, d manifest.Document, annotation, value string) error {
	resource := appsv1.SchemeGroupVersion.WithResource(strings.ToLower(d.Key.Kind) + "s")
	patch := fmt.Appendf(nil, `{"spec":{"template":{"metadata":{"annotations":{%q:%q}}}}}`, annotation, value)
	opts := metav1.PatchOptions{FieldManager: "holdfast-rollout"}
	if _, err := c.cfg.Metadata.Resource(resource).Namespace(d.Key.Namespace).Patch(ctx, d.Key.Name, types.MergePatchType, patch, opts); err != nil {
		return fmt.Errorf("replace the pods of %s: %w", d.Key, err)
	}
	return nil
}

// publishPins pins the active revisions, and retains the images of the last good revisions before them.
func (c *Controller) publishPins() {
	workloads := map[health.Object]pinning.Workload{}
	var retained []pinning.Digests
	for _, a := range c.sorted() {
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
		if good, err := a.Target(0); err == nil {
			for _, id := range slices.Sorted(maps.Keys(good.Pins)) {
				retained = append(retained, good.Pins[id])
			}
		}
	}
	c.cfg.Pins.Set(workloads, retained)
}

// imports collects the names of imported images until the next round.
type imports struct {
	mu   sync.Mutex // guards the field below
	refs []string
}

// OnImagesImported repeats failed pulls at once, and makes a revision of each moved tag. It never blocks.
func (c *Controller) OnImagesImported(refs []string) {
	c.imports.mu.Lock()
	defer c.imports.mu.Unlock()
	c.imports.refs = append(c.imports.refs, refs...)
	c.wake.Notify()
}

func (c *Controller) noteImports() {
	c.imports.mu.Lock()
	refs := c.imports.refs
	c.imports.refs = nil
	c.imports.mu.Unlock()
	if len(refs) == 0 {
		return
	}

	for _, a := range c.apps {
		a.onInputChanged()
		for _, tag := range a.pinnedTags() {
			if slices.ContainsFunc(refs, func(ref string) bool { return pinning.SameImage(tag, ref) }) {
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
