// Package csinode publishes the node's CSI drivers to the API, for the scheduler (volume limits and
// topology) and for the drivers' controllers.
//
// It maintains the CSINode object, the Node's csi.volume.kubernetes.io/nodeid annotation and the
// Node's topology labels. A driver is added when it registers and removed when its socket is.
// Entries from before a restart are retained, since their drivers are about to register again.
//
// Goroutines: Run performs all writes and retries failures with backoff. It starts one goroutine
// that calls Config.Refresh, and waits for it.
package csinode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// nodes is the subset of the Node client that is used.
type nodes interface {
	Get(ctx context.Context, name string, opts metav1.GetOptions) (*v1.Node, error)
	Patch(ctx context.Context, name string, kind types.PatchType, data []byte, opts metav1.PatchOptions, subresources ...string) (*v1.Node, error)
}

// csiNodes is the subset of the CSINode client that is used.
type csiNodes interface {
	Get(ctx context.Context, name string, opts metav1.GetOptions) (*storagev1.CSINode, error)
	Create(ctx context.Context, node *storagev1.CSINode, opts metav1.CreateOptions) (*storagev1.CSINode, error)
	Update(ctx context.Context, node *storagev1.CSINode, opts metav1.UpdateOptions) (*storagev1.CSINode, error)
	Delete(ctx context.Context, name string, opts metav1.DeleteOptions) error
}

// A Driver is a CSI driver's NodeGetInfo response.
type Driver struct {
	Name       string
	NodeID     string
	Topology   map[string]string
	MaxVolumes int64 // 0 if the driver reports no limit
}

// Config configures a Publisher.
type Config struct {
	Node     string
	Nodes    nodes
	CSINodes csiNodes
	// Registered is closed once the Node exists in the API.
	Registered <-chan struct{}
	// Refresh queries the drivers that request periodic updates, passes any change to Set, and
	// returns the delay until its next call. Optional.
	Refresh func(ctx context.Context) time.Duration
	Log     *slog.Logger

	// CallTimeout limits one attempt to publish. Default 10s.
	CallTimeout time.Duration
	// FirstRetry and MaxRetry bound the backoff between attempts. Default 500ms and 1m.
	FirstRetry, MaxRetry time.Duration
}

func (c Config) withDefaults() Config {
	c.CallTimeout = cmp.Or(c.CallTimeout, 10*time.Second)
	c.FirstRetry = cmp.Or(c.FirstRetry, 500*time.Millisecond)
	c.MaxRetry = cmp.Or(c.MaxRetry, time.Minute)
	return c
}

// A Publisher synchronizes the API with the node's registered drivers.
type Publisher struct {
	cfg  Config
	wake notify.Signal

	mu struct {
		sync.Mutex
		drivers      map[string]*Driver // a nil value marks a deregistered driver
		err          error
		failingSince time.Time // start of the current series of failures
	}
}

// New returns a Publisher. Call Run to start it.
func New(cfg Config) *Publisher {
	p := &Publisher{cfg: cfg.withDefaults(), wake: notify.NewSignal()}
	p.mu.drivers = map[string]*Driver{}
	return p
}

// Set replaces the list of registered drivers. It never blocks.
func (p *Publisher) Set(drivers []Driver) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name := range p.mu.drivers {
		p.mu.drivers[name] = nil
	}
	for _, d := range drivers {
		p.mu.drivers[d.Name] = &d
	}
	p.wake.Notify()
}

// Run publishes until ctx is done.
func (p *Publisher) Run(ctx context.Context) error {
	select {
	case <-p.cfg.Registered:
	case <-ctx.Done():
		return nil
	}

	var refresher sync.WaitGroup
	defer refresher.Wait()
	if p.cfg.Refresh != nil {
		refresher.Go(func() {
			// Each call of Refresh returns the delay until the next call.
			for retry.Sleep(ctx, p.cfg.Refresh(ctx)) {
			}
		})
	}

	failures := 0
	for {
		var again <-chan time.Time
		if err := p.publish(ctx); err != nil && ctx.Err() == nil {
			failures++
			again = time.After(retry.JitteredBackoff(failures, p.cfg.FirstRetry, p.cfg.MaxRetry))
			p.setErr(err)
		} else {
			failures = 0
			p.setErr(nil)
		}
		select {
		case <-p.wake:
		case <-again:
		case <-ctx.Done():
			return nil
		}
	}
}

func (p *Publisher) setErr(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil && p.mu.err == nil {
		p.mu.failingSince = time.Now()
		p.cfg.Log.Warn("cannot publish CSI drivers; retrying", "err", err)
	}
	p.mu.err = err
}

// Problems returns the error that prevents publishing, if any.
func (p *Publisher) Problems() []health.Problem {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.err == nil {
		return nil
	}
	return []health.Problem{{
		Code:     health.PluginNotRegistered,
		Severity: health.Error,
		Object:   health.Object{Kind: "CSINode", Name: p.cfg.Node},
		Message:  p.mu.err.Error(),
		Since:    p.mu.failingSince,
	}}
}

// publish reconciles the Node and the CSINode.
func (p *Publisher) publish(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, p.cfg.CallTimeout)
	defer cancel()
	p.mu.Lock()
	drivers := maps.Clone(p.mu.drivers)
	p.mu.Unlock()
	node, err := p.cfg.Nodes.Get(ctx, p.cfg.Node, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("get node: %w", err)
	}

	// As upstream, a driver whose topology conflicts with the Node's labels is not published.
	patch, rejected, err := nodePatch(node, drivers)
	if err != nil {
		return err
	}

	for name := range rejected {
		delete(drivers, name)
	}
	if patch != nil {
		if _, err := p.cfg.Nodes.Patch(ctx, p.cfg.Node, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return fmt.Errorf("patch node: %w", err)
		}
	}

	errs := []error{p.syncCSINode(ctx, node, drivers)}
	for _, err := range rejected {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// syncCSINode creates or updates the CSINode.
func (p *Publisher) syncCSINode(ctx context.Context, node *v1.Node, drivers map[string]*Driver) error {
	have, err := p.cfg.CSINodes.Get(ctx, p.cfg.Node, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		have = nil
	case err != nil:
		return fmt.Errorf("get CSINode: %w", err)
	case !ownedBy(have, node):
		// It belongs to a deleted Node of the same name, which had other drivers.
		uid := have.UID
		err := p.cfg.CSINodes.Delete(ctx, have.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &uid}})
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete CSINode of an earlier node: %w", err)
		}
		have = nil
	}

	if have == nil {
		created := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{
			Name:            node.Name,
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}},
		}}
		merge(created, drivers)
		if _, err := p.cfg.CSINodes.Create(ctx, created, metav1.CreateOptions{}); err != nil {
			return fmt.Errorf("create CSINode: %w", err)
		}
		return nil
	}

	_, err = p.update(ctx, have, drivers)
	if apierrors.IsInvalid(err) {
		// The API lets an entry be removed and added, but not changed, apart from its limit in recent versions.
		if have, err = p.update(ctx, have, removalOfChanged(have, drivers)); err == nil {
			_, err = p.update(ctx, have, drivers)
		}
	}
	return err
}

// update merges drivers into the CSINode, and returns the result.
func (p *Publisher) update(ctx context.Context, have *storagev1.CSINode, drivers map[string]*Driver) (*storagev1.CSINode, error) {
	desired := have.DeepCopy()
	if !merge(desired, drivers) {
		return have, nil
	}
	updated, err := p.cfg.CSINodes.Update(ctx, desired, metav1.UpdateOptions{})
	if err != nil {
		return nil, fmt.Errorf("update CSINode: %w", err)
	}
	p.cfg.Log.Info("published CSI drivers", "count", len(desired.Spec.Drivers))
	return updated, nil
}
