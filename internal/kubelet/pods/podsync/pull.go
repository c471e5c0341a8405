package podsync

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/holdfast-dev/holdfast/internal/kube/pullerror"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/pullauth"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// Pulls configures image pulls. The zero value has upstream's defaults.
type Pulls struct {
	// MaxParallel limits concurrent pulls. The default is 1; negative means no limit.
	MaxParallel int
	// QPS and Burst limit the rate at which pulls start. A pull over the limit fails and is retried
	// with backoff. The defaults are 5 and 10; a negative QPS means no limit.
	QPS, Burst int
	// Verify decides when a pod must prove access to an image that is already present.
	Verify pullauth.Policy
}

// A gate enforces the concurrency and rate limits on pulls.
type gate struct {
	slots   chan struct{} // one value per pull in progress; nil for no limit
	limiter flowcontrol.RateLimiter
}

func newGate(p Pulls) *gate {
	g := &gate{limiter: flowcontrol.NewFakeAlwaysRateLimiter()}
	if p.MaxParallel > 0 {
		g.slots = make(chan struct{}, p.MaxParallel)
	}
	if p.QPS > 0 {
		g.limiter = flowcontrol.NewTokenBucketRateLimiter(float32(p.QPS), p.Burst)
	}
	return g
}

// maxSlotTime is how long a pull counts toward [Pulls.MaxParallel]. A pull has no timeout, and not every runtime
// aborts one that has stalled, so it could otherwise block all other pulls forever.
const maxSlotTime = time.Hour

// errQPS has upstream's message.
var errQPS = errors.New("pull QPS exceeded")

// enter waits until a pull may start. The caller must call leave afterwards.
func (g *gate) enter(ctx context.Context) (leave func(), err error) {
	leave = func() {}
	if g.slots != nil {
		select {
		case g.slots <- struct{}{}:
			release := sync.OnceFunc(func() { <-g.slots })
			timer := time.AfterFunc(maxSlotTime, release)
			leave = func() {
				timer.Stop()
				release()
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if !g.limiter.TryAccept() {
		leave()
		return nil, errQPS
	}
	return leave, nil
}

// pull pulls an image and records the outcome. The caller has acquired the image's lock.
func (p *puller) pull(ctx context.Context, q *request) (pulled, error) {
	if err := p.authorizer.begin(q); err != nil {
		return pulled{}, p.recordFailure(q.pod, q.c, err)
	}
	got, err := p.pullWithEvents(ctx, q)
	switch {
	case ctx.Err() != nil:
		return pulled{}, ctx.Err()
	case err == nil:
		p.clearFailure(q.pod, q.c)
		return got, nil
	}

	if len(q.missingSecrets) > 0 {
		p.events.warn(q.pod, reason.FailedToRetrieveImagePullSecret, missingSecretsText, strings.Join(q.missingSecrets, ", "))
	}
	return p.fallBack(ctx, q, err)
}

// pullWithEvents pulls an image, emits the events, and completes the intent recorded by
// authorizer.begin.
func (p *puller) pullWithEvents(ctx context.Context, q *request) (pulled, error) {
	p.events.container(q.pod, q.c.Name, v1.EventTypeNormal, reason.Pulling, fmt.Sprintf("Pulling image %q", q.c.Image))
	requested := time.Now()
	defer func() { p.starts.pulled(q.pod.UID, requested, time.Now()) }()
	q.credentials() // resolve before entering the gate: a hung plugin must not occupy a pull slot
	leave, err := p.gate.enter(ctx)
	if err != nil {
		p.authorizer.failed(q, err)
		return pulled{}, err
	}
	defer leave()
	began := time.Now()
	ref, credential, err := p.tryCredentials(ctx, q)
	if err != nil {
		p.authorizer.failed(q, err)
		return pulled{}, err
	}

	image, err := p.runtime.Image(ctx, ref)
	if err == nil && image == nil {
		err = fmt.Errorf("image %q is gone after it was pulled", ref)
	}
	if err != nil {
		p.authorizer.end(q, false)
		return pulled{}, err
	}

	// Records are keyed by image ID. ref is a digest with CRI-O before 1.36.
	p.authorizer.pulled(q, image.GetId(), credential)
	took := time.Since(began)
	tookWithWait := time.Since(requested)
	p.metrics.pulled(image.GetSize(), tookWithWait)
	p.events.container(q.pod, q.c.Name, v1.EventTypeNormal, reason.Pulled,
		fmt.Sprintf("Successfully pulled image %q in %v (%v including waiting). Image size: %v bytes.",
			q.c.Image, took.Truncate(time.Millisecond), tookWithWait.Truncate(time.Millisecond), image.GetSize()))
	got := toPulled(image)
	got.ref = ref
	return got, nil
}

// tryCredentials pulls with each of the pod's credentials, or anonymously if it has none for the
// registry, and returns the credential that worked.
func (p *puller) tryCredentials(ctx context.Context, q *request) (ref string, credential *criconfig.Credential, err error) {
	credentials := q.credentials()
	if len(credentials) == 0 {
		ref, err := p.runtime.Pull(ctx, q.ref, nil, q.sandbox)
		return ref, nil, err
	}
	var errs []error
	for i := range credentials {
		ref, err := p.runtime.Pull(ctx, q.ref, credentials[i].Auth, q.sandbox)
		if err == nil {
			return ref, &credentials[i], nil
		}
		if ctx.Err() != nil {
			return "", nil, ctx.Err()
		}
		errs = append(errs, pullerror.WithCredentials(err, credentials[i].Origin))
	}
	return "", nil, errors.Join(errs...)
}

// fallBack returns the local image after a failed pull if the pod may use it, and otherwise records
// the failure.
func (p *puller) fallBack(ctx context.Context, q *request, pullErr error) (pulled, error) {
	image, _ := p.runtime.Image(ctx, q.ref) // a second error adds no information
	if local := p.substitute(ctx, q, image, pullErr); local != nil {
		p.clearFailure(q.pod, q.c)
		p.events.container(q.pod, q.c.Name, v1.EventTypeWarning, reason.UsingLocalImage,
			fmt.Sprintf("Cannot pull image %q; starting from the local image %s: %v", q.c.Image, local.GetId(), pullErr))
		return toPulled(local), nil
	}
	if image == nil {
		return pulled{}, p.recordFailure(q.pod, q.c, pullErr)
	}
	allowed := p.authorizer.allows(q, image)
	// The image may have been imported from an archive during the pull.
	arrived := allowed && q.prefersLocal()
	if arrived || p.ranWith(q.pod, q.c, image) {
		p.clearFailure(q.pod, q.c)
		p.reportPresent(q)
		return toPulled(image), nil
	}
	if allowed && !q.noFallback { // Such a caller has chosen the policy itself.
		pullErr = fmt.Errorf("%w (the image is present on this node; imagePullPolicy IfNotPresent would use it)", pullErr)
	}
	return pulled{}, p.recordFailure(q.pod, q.c, pullErr)
}
