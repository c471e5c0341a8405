// Package nodetaint removes the taint that blocks pods from a new node until its volumes are
// offered. It does so once: a taint that is added again is left in place.
package nodetaint

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

const (
	initialBackoff = 50 * time.Millisecond
	maxBackoff     = 5 * time.Second
	requestTimeout = 30 * time.Second
)

// Config configures a Remover. All fields are required.
type Config struct {
	Nodes    typedv1.NodeInterface
	NodeName string
	// Settings returns the active configuration; Reloaded fires when it changes.
	Settings func() *settings.Settings
	Reloaded notify.Signal
	// Settled reports whether the volumes of all classes in the settings are offered.
	Settled func(*settings.Settings) bool
	Log     *slog.Logger
}

// A Remover removes the taint of one node.
type Remover struct{ cfg Config }

// New returns a remover.
func New(cfg Config) *Remover { return &Remover{cfg} }

// Run blocks until ctx is done.
func (r *Remover) Run(ctx context.Context) error {
	var removedKey string
	for attempts := 1; ; attempts++ {
		var nextAttempt <-chan time.Time
		s := r.cfg.Settings()
		if key := s.ProvisionerNotReadyNodeTaintKey; s.RemoveNodeNotReadyTaint && key != removedKey {
			nextAttempt = time.After(retry.JitteredBackoff(attempts, initialBackoff, maxBackoff))
			if r.cfg.Settled(s) {
				if err := r.remove(ctx, key); err == nil {
					removedKey = key
				} else if ctx.Err() == nil {
					r.cfg.Log.Warn("cannot remove the not-ready taint", "err", err)
				}
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-nextAttempt:
		case <-r.cfg.Reloaded:
			attempts = 0
		}
	}
}

// remove uses update, because upstream's RBAC does not permit patch. The resource version prevents
// it from reverting a concurrent change.
func (r *Remover) remove(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	node, err := r.cfg.Nodes.Get(ctx, r.cfg.NodeName, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("get the Node: %w", err)
	}
	matches := func(t v1.Taint) bool { return t.Key == key }
	if !slices.ContainsFunc(node.Spec.Taints, matches) {
		return nil
	}
	node.Spec.Taints = slices.DeleteFunc(node.Spec.Taints, matches)
	if _, err := r.cfg.Nodes.Update(ctx, node, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("update the Node: %w", err)
	}
	r.cfg.Log.Info("not-ready taint removed", "node", node.Name)
	return nil
}
