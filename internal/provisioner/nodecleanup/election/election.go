// Package election runs a function in one of several replicas at a time, using a Lease.
//
// It adds three things to client-go's leader election: the work stops before the Lease is released,
// a replica that loses the Lease rejoins the election instead of exiting, and a replica whose role
// does not cover Leases can run without one.
package election

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	authorizationv1 "k8s.io/api/authorization/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// These are four to five times the defaults of Kubernetes' own controllers. Each renewal is a write,
// and nothing is urgent: a claim is deleted only a minute after its node by default.
const (
	leaseDuration = time.Minute
	renewDeadline = 40 * time.Second
	retryPeriod   = 10 * time.Second
)

// releaseTimeout bounds the delay of a shutdown while the API server is unreachable.
const releaseTimeout = 2 * time.Second

// Config describes one candidate. Every field but Optional is required.
type Config struct {
	Client kubernetes.Interface
	// Namespace and Name identify the Lease.
	Namespace, Name string
	// Identity must be unique among the candidates.
	Identity string
	// Optional lets a candidate without permission for the Lease run without it, after a warning.
	// Otherwise the missing permission is an error.
	Optional bool
	// Work runs while the candidate leads, and returns when its context is done.
	Work       func(context.Context) error
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// A Candidate participates in the election.
type Candidate struct {
	cfg     Config
	leading prometheus.Gauge
}

// New returns a Candidate and registers its metric. It starts nothing.
func New(cfg Config) *Candidate {
	leading := prometheus.NewGauge(prometheus.GaugeOpts{
		Name:        "leader_election_master_status",
		Help:        "1 while this replica holds the Lease, otherwise 0.",
		ConstLabels: prometheus.Labels{"name": cfg.Name},
	})
	cfg.Registerer.MustRegister(leading)
	return &Candidate{cfg: cfg, leading: leading}
}

// Run participates in the election until ctx is done or the work fails.
func (c *Candidate) Run(ctx context.Context) error {
	allowed, err := c.allowed(ctx)
	for failures := 1; err != nil; failures++ {
		backoff := retry.JitteredBackoff(failures, time.Second, leaseDuration)
		c.cfg.Log.Warn("waiting for the API server", "err", err, "backoff", backoff)
		if !retry.Sleep(ctx, backoff) {
			return nil
		}
		allowed, err = c.allowed(ctx)
	}

	if !allowed {
		err := fmt.Errorf("leader election needs get, create and update on leases.coordination.k8s.io in namespace %s: add that rule to this account's Role", c.cfg.Namespace)
		if !c.cfg.Optional {
			return err
		}
		c.cfg.Log.Warn("leader election is off: run one replica only", "reason", err)
		return c.cfg.Work(ctx)
	}

	for ctx.Err() == nil {
		if err := c.term(ctx); err != nil {
			return err
		}
	}
	return nil
}

// allowed checks whether this account may use the Lease. The check itself needs no permission.
func (c *Candidate) allowed(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, renewDeadline)
	defer cancel()
	for _, verb := range []string{"get", "create", "update"} {
		review, err := c.cfg.Client.AuthorizationV1().SelfSubjectAccessReviews().Create(ctx, &authorizationv1.SelfSubjectAccessReview{
			Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &authorizationv1.ResourceAttributes{
				Verb:      verb,
				Group:     coordinationv1.GroupName,
				Resource:  "leases",
				Namespace: c.cfg.Namespace,
				Name:      c.cfg.Name,
			}},
		}, metav1.CreateOptions{})
		if err != nil {
			return false, fmt.Errorf("review access to the Lease: %w", err)
		}
		if !review.Status.Allowed {
			return false, nil
		}
	}
	return true, nil
}

// term waits for the Lease and runs the work until the Lease is lost or ctx is done.
func (c *Candidate) term(ctx context.Context) error {
	lock := &resourcelock.LeaseLock{
		LeaseMeta:  metav1.ObjectMeta{Namespace: c.cfg.Namespace, Name: c.cfg.Name},
		Client:     c.cfg.Client.CoordinationV1(),
		LockConfig: resourcelock.ResourceLockConfig{Identity: c.cfg.Identity},
	}
	termCtx, endTerm := context.WithCancel(ctx)
	defer endTerm()

	elected := make(chan struct{})
	// ReleaseOnCancel is not set, because it releases the Lease before the work has stopped.
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock:          lock,
		LeaseDuration: leaseDuration,
		RenewDeadline: renewDeadline,
		RetryPeriod:   retryPeriod,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { close(elected) },
			OnStoppedLeading: endTerm,
		},
	})
	if err != nil {
		return fmt.Errorf("set up leader election: %w", err)
	}

	log := c.cfg.Log.With("object", lock.Describe())
	log.Info("waiting for the Lease")
	var renewing sync.WaitGroup
	renewing.Go(func() { elector.Run(termCtx) })
	select {
	case <-termCtx.Done():
		renewing.Wait()
		return nil
	case <-elected:
	}

	log.Info("leading")
	c.leading.Set(1)
	err = c.cfg.Work(termCtx)
	c.leading.Set(0)
	log.Info("no longer leading")
	endTerm()
	renewing.Wait()
	if err := release(context.WithoutCancel(ctx), lock); err != nil {
		log.Warn("cannot release the Lease; it will expire", "err", err)
	}
	return err
}

// release lets the next leader start without waiting for the Lease to expire.
func release(ctx context.Context, lock resourcelock.Interface) error {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	record, _, err := lock.Get(ctx)
	if err != nil || record.HolderIdentity != lock.Identity() {
		return err
	}
	record.HolderIdentity = ""
	return lock.Update(ctx, *record)
}
