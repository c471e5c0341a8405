package podsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// pullErrorPeriod is how long a failed pull is shown as ErrImagePull before it becomes
// ImagePullBackOff.
const pullErrorPeriod = 2 * time.Second

// A pulled image is present in the runtime.
type pulled struct {
	ref  string // the runtime's reference
	user criconfig.ImageUser
}

// A puller ensures that images are present and that the pod is authorized to use them. Pulls of the
// same image are serialized.
type puller struct {
	runtime    images
	events     events
	backoff    *backoff
	keyring    keyring
	authorizer authorizer
	gate       *gate
	metrics    imageMetrics
	starts     *startMetrics
	isRestored func(types.UID) bool // whether a pod was restored from the checkpoint; see Config.Offline
	fallback   bool                 // Config.LocalImageFallback
	pins       bool                 // Config.ImagePins

	mu struct {
		sync.Mutex
		locks  map[string]*imageLock            // by image
		failed map[types.UID]map[string]failure // by pod and image
	}
}

// An imageLock is a lock whose wait can be cancelled.
type imageLock struct {
	free  chan struct{} // contains one value while unlocked
	users int           // callers that own the lock or wait for it; guarded by puller.mu
}

// A failure is a pod's last failed pull of an image.
type failure struct {
	at      time.Time
	message string // reason and message, as in the container's state
}

func newPuller(cfg Config, events events, starts *startMetrics) *puller {
	p := &puller{
		runtime: cfg.Runtime, events: events, isRestored: cfg.Offline, fallback: cfg.LocalImageFallback, pins: cfg.ImagePins,
		backoff: newBackoff(cfg.PullBackoff, cfg.MaxPullBackoff, 2*cfg.MaxPullBackoff),
		keyring: keyring{events: events, objects: cfg.Objects, node: cfg.ImageCredentials, providers: cfg.Providers},
		gate:    newGate(cfg.Pulls), metrics: newImageMetrics(cfg.Metrics), starts: starts,
	}
	p.authorizer = authorizer{policy: cfg.Pulls.Verify, records: cfg.Records, checks: p.metrics.checks, log: cfg.Log}
	p.mu.locks = map[string]*imageLock{}
	p.mu.failed = map[types.UID]map[string]failure{}
	return p
}

// A request is one container's request for its image.
type request struct {
	pod     *v1.Pod
	c       *v1.Container
	sandbox *runtimeapi.PodSandboxConfig
	past    history
	pin     string       // the digest that replaces the image's tag, or ""
	secrets []*v1.Secret // see Candidate.Secrets

	noFallback bool // see Candidate.NoFallback

	// ensure sets the fields below.
	ref    string // the reference passed to the runtime
	policy v1.PullPolicy

	// credentials returns the credentials to pull with. They are resolved lazily, because that may
	// run a plugin or call the API server.
	credentials func() []criconfig.Credential
	// missingSecrets names the pod's pull secrets that credentials has not found.
	missingSecrets []string

	// presentLabel and pullRequiredLabel are the values of the metric labels present_locally and
	// pull_required: "true", "false", or empty if unknown.
	presentLabel, pullRequiredLabel string
}

// prefersLocal reports whether a present image makes a pull unnecessary.
func (q *request) prefersLocal() bool { return q.policy != v1.PullAlways || q.pin != "" }

// ensure returns the requested image, pulling it if the pull policy or the credential verification
// requires that. The error is a *startError or ctx's error.
func (p *puller) ensure(ctx context.Context, req request) (pulled, error) {
	q := &req
	q.policy = criconfig.PullPolicy(q.c)
	if q.pin != "" {
		q.c = &v1.Container{Name: q.c.Name, Image: imagepin.Reference(q.c.Image, q.pin)}
	}
	pod, c := q.pod, q.c
	defer p.metrics.count(q)
	var err error
	q.ref, err = criconfig.Image(c.Image)
	if err != nil {
		message := fmt.Sprintf("Failed to apply default image tag %q: %v", c.Image, err)
		p.events.container(pod, c.Name, v1.EventTypeWarning, reason.InspectFailed, message)
		return pulled{}, &startError{wait: reason.Wait{Reason: reason.InvalidImageName, Message: message}, event: reason.InvalidImageName, err: err}
	}

	q.credentials = sync.OnceValue(func() (all []criconfig.Credential) {
		all, q.missingSecrets = p.keyring.credentials(ctx, pod, q.ref, q.secrets)
		return all
	})
	if q.prefersLocal() {
		image, err := p.usableLocalImage(ctx, q)
		if err != nil || image != nil {
			return toPulled(image), err
		}
	}

	q.pullRequiredLabel = "true"
	if err := p.checkBackoff(pod, c); err != nil {
		return pulled{}, err
	}
	if criconfig.IsLocal(q.ref) {
		return pulled{}, p.recordFailure(pod, c, errNoRegistry(c.Image))
	}

	waited, release, err := p.lockImage(ctx, q.ref)
	if err != nil {
		return pulled{}, err
	}
	defer release()
	if waited && q.prefersLocal() {
		// The previous owner of the lock may have pulled the image.
		image, err := p.usableLocalImage(ctx, q)
		if err != nil || image != nil {
			return toPulled(image), err
		}
	}
	return p.pull(ctx, q)
}

// usableLocalImage returns the image if the runtime has it and the pod may use it without a pull, or nil.
func (p *puller) usableLocalImage(ctx context.Context, q *request) (*runtimeapi.Image, error) {
	image, allowed, err := p.localImage(ctx, q)
	if err != nil {
		message := fmt.Sprintf("Failed to inspect image %q: %v", q.c.Image, err)
		p.events.container(q.pod, q.c.Name, v1.EventTypeWarning, reason.InspectFailed, message)
		return nil, &startError{wait: reason.Wait{Reason: reason.ImageInspectError, Message: message}, event: reason.ImageInspectError, err: err}
	}
	q.presentLabel = fmt.Sprint(image != nil)
	if allowed {
		q.pullRequiredLabel = "false"
		p.clearFailure(q.pod, q.c)
		p.reportPresent(q)
		return image, nil
	}
	if q.policy == v1.PullNever {
		// Use the same message when the image is present but not authorized, so that the pod's
		// owner cannot tell the difference.
		message := fmt.Sprintf("Container image %q is not present with pull policy of Never", q.c.Image)
		p.events.container(q.pod, q.c.Name, v1.EventTypeWarning, reason.ErrImageNeverPull, message)
		return nil, &startError{wait: reason.Wait{Reason: reason.ErrImageNeverPull, Message: message}, event: reason.ErrImageNeverPull, err: errors.New(message)}
	}
	return nil, nil
}

// reportPresent emits the event for an image that is already present.
func (p *puller) reportPresent(q *request) {
	p.events.container(q.pod, q.c.Name, v1.EventTypeNormal, reason.Pulled,
		fmt.Sprintf("Container image %q already present on machine and can be accessed by the pod", q.c.Image))
}

func toPulled(image *runtimeapi.Image) pulled {
	return pulled{ref: image.GetId(), user: criconfig.UserOf(image)}
}

// checkBackoff returns an error during the backoff after a failed pull.
func (p *puller) checkBackoff(pod *v1.Pod, c *v1.Container) error {
	p.mu.Lock()
	last, ok := p.mu.failed[pod.UID][c.Image]
	p.mu.Unlock()
	if !ok {
		return nil
	}
	until, _ := p.backoff.until(pod.UID, c.Image, last.at)
	if !time.Now().Before(until) {
		return nil
	}
	message := fmt.Sprintf("Back-off pulling image %q", c.Image)
	p.events.container(pod, c.Name, v1.EventTypeNormal, reason.BackOff, message)
	return &startError{
		wait:    reason.Wait{Reason: reason.ImagePullBackOff, Message: message + ": " + last.message},
		retryAt: until, event: reason.ImagePullBackOff,
	}
}

// lockImage acquires the pull lock of an image. waited reports whether another caller had it.
func (p *puller) lockImage(ctx context.Context, ref string) (waited bool, release func(), err error) {
	p.mu.Lock()
	lock := p.mu.locks[ref]
	if lock == nil {
		lock = &imageLock{free: make(chan struct{}, 1)}
		lock.free <- struct{}{}
		p.mu.locks[ref] = lock
	}

	waited = lock.users > 0
	lock.users++
	p.mu.Unlock()
	leave := func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		lock.users--
		if lock.users == 0 {
			delete(p.mu.locks, ref)
		}
	}

	select {
	case <-lock.free:
		release = func() {
			lock.free <- struct{}{}
			leave()
		}
		return waited, release, nil
	case <-ctx.Done():
		leave()
		return waited, nil, ctx.Err()
	}
}

// ranWith reports whether a pod restored from the checkpoint already ran a container with this
// exact image. The pod was authorized at that time, and requiring a pull for every start must not
// leave an offline node unable to run anything.
func (p *puller) ranWith(pod *v1.Pod, c *v1.Container, image *runtimeapi.Image) bool {
	if !p.isRestored(pod.UID) {
		return false
	}
	for _, statuses := range [][]v1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
		for _, s := range statuses {
			if s.Name != c.Name || s.ImageID == "" {
				continue
			}
			if s.ImageID == image.GetId() || slices.Contains(image.GetRepoDigests(), s.ImageID) {
				return true
			}
		}
	}
	return false
}

// clearFailure forgets the failed pulls of an image.
func (p *puller) clearFailure(pod *v1.Pod, c *v1.Container) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.failed[pod.UID], c.Image)
}

// recordFailure records a failed pull and returns its startError.
func (p *puller) recordFailure(pod *v1.Pod, c *v1.Container, err error) error {
	now := time.Now()
	p.events.container(pod, c.Name, v1.EventTypeWarning, reason.Failed, fmt.Sprintf("Failed to pull image %q: %v", c.Image, err))
	p.backoff.lengthen(pod.UID, c.Image, now, now)
	wait := failedPull(c.Image, err)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.failed[pod.UID] == nil {
		p.mu.failed[pod.UID] = map[string]failure{}
	}
	p.mu.failed[pod.UID][c.Image] = failure{now, wait.Reason + ": " + wait.Message}
	return &startError{wait: wait, retryAt: now.Add(pullErrorPeriod), event: wait.Reason}
}

// failedPull returns upstream's waiting reason and message for a pull error.
func failedPull(image string, err error) reason.Wait {
	for _, special := range []struct {
		is           error
		reason, text string
	}{
		{observed.ErrRegistryUnavailable, reason.RegistryUnavailable, "the registry is unavailable"},
		{observed.ErrSignatureValidation, reason.SignatureValidationFailed, "the signature validation failed"},
	} {
		if errors.Is(err, special.is) {
			_, detail, _ := strings.Cut(err.Error(), special.reason)
			return reason.Wait{Reason: special.reason, Message: fmt.Sprintf("image pull failed for %s because %s%s", image, special.text, detail)}
		}
	}
	return reason.Wait{Reason: reason.ErrImagePull, Message: err.Error()}
}

// forget drops a pod's pull state.
func (p *puller) forget(pod types.UID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.failed, pod)
	p.backoff.forget(pod)
}
