// Package manager runs the controllers of the embedded API, as
// kube-controller-manager and kube-scheduler do in a cluster. Most of them are
// upstream's; the others are in the packages beside this one.
//
// A controller costs memory and watches even when it has nothing to do, so most
// are started only when the store holds an object of a resource that triggers
// them. A started controller runs until the manager stops.
//
// Run owns one goroutine per started controller. All controllers share one
// informer factory, and each writes as the user that it is in a cluster.
package manager

import (
	"context"
	"crypto"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"k8s.io/kubernetes/pkg/controller/garbagecollector"

	"github.com/holdfast-dev/holdfast/internal/localapi/controller/binder"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/claimprotection"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/kubernetesservice"
	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
)

// discoveryPeriod is how often controllers check for added and removed API
// resources, as upstream.
const discoveryPeriod = 30 * time.Second

// Usage reports which resources have objects. Its methods may be called
// concurrently.
type Usage interface {
	// InUse reports whether the resource has had an object since the server
	// started.
	InUse(ctx context.Context, resource schema.GroupResource) (bool, error)
	// Changed returns a channel that is closed when another resource comes
	// into use.
	Changed() <-chan struct{}
}

// Config configures a Manager. All fields but StaticPods, CheckClaim, AdmitPorts, KeptPlaces and Preemption are required.
type Config struct {
	// REST is the API server's own client configuration.
	REST *rest.Config
	// As returns a client configuration with full permissions that acts as a user. program is the name of
	// its field manager.
	As func(program, username string) *rest.Config
	// Informers is shared with the API server. The manager starts the informers
	// that it adds.
	Informers informers.SharedInformerFactory
	// Mapper is reset periodically, so that it learns of custom resources.
	Mapper meta.ResettableRESTMapper
	Usage  Usage
	// Node is the name of the only node.
	Node string
	// StaticPods, CheckClaim, AdmitPorts and KeptPlaces may be nil.
	StaticPods claimprotection.StaticPods
	CheckClaim binder.ClaimCheck
	AdmitPorts binder.PortAdmission
	KeptPlaces binder.PlaceKeeper
	// Preemption lets a pending pod displace pods of lower priority.
	Preemption bool
	// CA is published to pods and signs approved certificate requests.
	CA *pki.Authority
	// TokenKey signs service account tokens.
	TokenKey crypto.Signer
	// APIService describes the Service "kubernetes".
	APIService kubernetesservice.Endpoint
	Log        *slog.Logger
}

// A Manager runs the controllers.
type Manager struct {
	cfg Config
	// anyInformers serves every resource: built-in resources with full objects,
	// and the others with metadata only.
	anyInformers *anyInformers
	ready        chan struct{}

	// The constructors of the garbage collector and the binder set these fields. Both start at once, so
	// the controllers that start later can use the fields.
	graph     *garbagecollector.GraphBuilder
	scheduler *binder.Binder
}

// A descriptor says when a controller starts and how it is constructed.
type descriptor struct {
	name     string
	identity identity
	// triggers are the resources of which one must be in use for the controller
	// to start. Without triggers it starts at once.
	triggers []schema.GroupResource
	// construct registers the controller's informers in f and starts nothing.
	construct func(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error)
}

// A runFunc runs a controller until ctx is done. Returning earlier is an error.
type runFunc func(ctx context.Context) error

// New returns a Manager.
func New(cfg Config) (*Manager, error) {
	client, err := metadata.NewForConfig(cfg.REST)
	if err != nil {
		return nil, fmt.Errorf("create the metadata client: %w", err)
	}
	return &Manager{
		cfg: cfg, ready: make(chan struct{}),
		anyInformers: newAnyInformers(cfg.Informers, client),
	}, nil
}

// Ready is closed once the controllers for the stored objects have started.
func (m *Manager) Ready() <-chan struct{} { return m.ready }

// Run runs the controllers until ctx is done or one fails, and returns when all
// have stopped. The API must be serving, because some constructors call it.
func (m *Manager) Run(ctx context.Context) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() error {
		pending := slices.Concat(m.coreControllers(), m.authControllers(), m.volumeControllers(), m.deviceControllers(),
			m.serviceControllers(), m.workloadControllers())
		setReady := sync.OnceFunc(func() { close(m.ready) })
		for {
			changed := m.cfg.Usage.Changed()
			var err error
			pending, err = m.startTriggered(groupCtx, group, pending)
			if err != nil {
				return err
			}
			setReady()
			select {
			case <-changed:
			case <-groupCtx.Done():
				return nil
			}
		}
	})
	if err := group.Wait(); ctx.Err() == nil {
		return err
	}
	return nil
}

// startTriggered starts the controllers that are due and returns the others.
// Constructors run one at a time: several add the same index to the pod
// informer after checking that it is missing.
func (m *Manager) startTriggered(ctx context.Context, group *errgroup.Group, descriptors []descriptor) (pending []descriptor, err error) {
	for _, d := range descriptors {
		due, err := m.triggered(ctx, d)
		if err != nil {
			return nil, err
		}
		if !due {
			pending = append(pending, d)
			continue
		}
		client, err := m.newClient(d.identity)
		if err != nil {
			return nil, fmt.Errorf("create the client of controller %s: %w", d.name, err)
		}
		constructed := make(chan struct{})
		run, err := d.construct(ctx, client, gatedFactory{m.cfg.Informers, constructed})
		close(constructed)
		if err != nil {
			return nil, fmt.Errorf("create controller %s: %w", d.name, err)
		}
		m.anyInformers.Start(ctx.Done())
		group.Go(func() error {
			err := run(ctx)
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("controller %s stopped: %w", d.name, err)
		})
	}
	return pending, nil
}

func (m *Manager) triggered(ctx context.Context, d descriptor) (bool, error) {
	for _, resource := range d.triggers {
		if used, err := m.cfg.Usage.InUse(ctx, resource); used || err != nil {
			return used, err
		}
	}
	return len(d.triggers) == 0, nil
}

// on parses trigger resources, such as "pods" or "deployments.apps".
func on(names ...string) []schema.GroupResource {
	resources := make([]schema.GroupResource, len(names))
	for i, name := range names {
		resources[i] = schema.ParseGroupResource(name)
	}
	return resources
}

// loops returns a runFunc that runs upstream's controller loops concurrently. Such a loop returns only
// when ctx is done.
func loops(runs ...func(context.Context)) runFunc {
	return func(ctx context.Context) error {
		var wg sync.WaitGroup
		for _, run := range runs {
			wg.Go(func() { run(ctx) })
		}
		wg.Wait()
		return ctx.Err()
	}
}

// workers binds the number of workers of one of upstream's loops.
func workers(run func(context.Context, int), n int) func(context.Context) {
	return func(ctx context.Context) { run(ctx, n) }
}
