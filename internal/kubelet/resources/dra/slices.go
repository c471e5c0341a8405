package dra

import (
	"context"
	"slices"
	"time"

	resourcev1 "k8s.io/api/resource/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// A driver publishes its devices in ResourceSlices, and cannot be relied on to delete them when it is removed.
// The kubelet deletes them, so that the scheduler stops allocating devices that nothing can prepare.

// findAbsentDrivers starts the wipe delay of each driver that has ResourceSlices for this node and is
// not connected. Unlike upstream, which deletes all slices at its start, this leaves a running
// driver's devices schedulable, and writes nothing on a node without drivers.
func (m *Manager) findAbsentDrivers(ctx context.Context) {
	selector := fields.Set{resourcev1.ResourceSliceSelectorNodeName: m.cfg.Node}
	m.retryRequest(ctx, "list", func(ctx context.Context) error {
		list, err := m.cfg.Slices.List(ctx, metav1.ListOptions{FieldSelector: selector.String()})
		if err != nil {
			return err
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		for i := range list.Items {
			m.syncWipeLocked(list.Items[i].Spec.Driver)
		}
		return nil
	})
}

// syncWipeLocked schedules the deletion of a driver's ResourceSlices if none of its plugins is
// connected, and cancels it otherwise.
func (m *Manager) syncWipeLocked(driver string) {
	connected := slices.ContainsFunc(m.mu.plugins[driver], func(p *plugin) bool { return p.connected })
	canceled, scheduled := m.mu.wipes[driver]
	switch {
	case connected && scheduled:
		close(canceled)
		delete(m.mu.wipes, driver)
	case !connected && !scheduled:
		canceled = make(chan struct{})
		m.mu.wipes[driver] = canceled
		m.spawn(func(ctx context.Context) { m.wipe(ctx, driver, canceled) })
	}
}

// wipe deletes a driver's ResourceSlices after the wipe delay, unless canceled is closed first.
func (m *Manager) wipe(ctx context.Context, driver string, canceled <-chan struct{}) {
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.mu.wipes[driver] == canceled {
			delete(m.mu.wipes, driver)
		}
	}()
	select {
	case <-time.After(m.cfg.WipeDelay):
	case <-canceled:
		return
	case <-ctx.Done():
		return
	}

	selector := fields.Set{resourcev1.ResourceSliceSelectorNodeName: m.cfg.Node, resourcev1.ResourceSliceSelectorDriver: driver}
	m.retryRequest(ctx, "delete", func(ctx context.Context) error {
		select {
		case <-canceled:
			return nil
		default:
		}
		err := m.cfg.Slices.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{FieldSelector: selector.String()})
		if err == nil {
			m.cfg.Log.Info("deleted the ResourceSlices of an absent DRA driver", "name", driver)
		}
		return err
	})
}

// retryRequest waits until the Node exists. It then repeats a request for ResourceSlices until the request
// succeeds, the API turns out not to serve ResourceSlices, or ctx is done.
func (m *Manager) retryRequest(ctx context.Context, verb string, request func(context.Context) error) {
	select {
	case <-m.cfg.Registered:
	case <-ctx.Done():
		return
	}
	for attempt := 1; ; attempt++ {
		limited, cancel := context.WithTimeout(ctx, m.cfg.CallTimeout)
		err := request(limited)
		cancel()
		if err == nil || apierrors.IsNotFound(err) || ctx.Err() != nil {
			return
		}
		if attempt == 1 {
			m.cfg.Log.Warn("request for ResourceSlices failed; retrying", "verb", verb, "err", err)
		}
		if !retry.Sleep(ctx, retry.JitteredBackoff(attempt, time.Second, 5*time.Minute)) {
			return
		}
	}
}
