package ondemand

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// refreshPeriod is how often unchanged capacities are written again, as often as a kubelet reports an unchanged
// Node. The API server stores nothing for such a request.
const refreshPeriod = 5 * time.Minute

// publish reports the available bytes of each class to the scheduler: on every change, and once per
// refreshPeriod to restore deleted objects.
func (p *Provisioner) publish(ctx context.Context, availableBytes map[string]int64) error {
	refresh := time.Since(p.refreshedAt) >= refreshPeriod
	isCurrent := maps.Equal(availableBytes, p.published) && !refresh
	if p.cfg.SingleNode || isCurrent {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	if err := p.writeCapacities(ctx, availableBytes, refresh); err != nil {
		p.refreshedAt = time.Time{}
		return fmt.Errorf("publish CSIStorageCapacity: %w", err)
	}
	p.published = availableBytes
	if refresh {
		p.refreshedAt = time.Now()
	}
	return nil
}

// withdrawTimeout bounds the delay of a shutdown while the API server is unreachable.
const withdrawTimeout = 3 * time.Second

// withdraw deletes the published capacity, so that the scheduler assigns no claims to a node whose
// provisioner has stopped. After a crash, only the garbage collector can do that.
func (p *Provisioner) withdraw(ctx context.Context) {
	if len(p.published) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, withdrawTimeout)
	defer cancel()
	if err := p.writeCapacities(ctx, nil, false); err != nil {
		p.cfg.Log.Warn("cannot withdraw storage capacity", "err", err)
	}
}

// writeCapacities creates, updates and deletes the node's CSIStorageCapacity objects, so that they match
// the available bytes by class. With refresh, it also writes those that seem to match, which finds the objects
// that another client has changed or deleted.
//
// To select a node's objects, the API server reads those of all nodes. They are therefore listed only at the
// start, and when a write has failed.
func (p *Provisioner) writeCapacities(ctx context.Context, availableBytes map[string]int64, refresh bool) error {
	node, err := p.node(ctx)
	if err != nil {
		return err
	}
	desired := map[string]*storagev1.CSIStorageCapacity{}
	for class, bytes := range availableBytes {
		c := p.newCapacity(node, class, bytes)
		desired[c.Name] = c
	}

	if p.capacities != nil {
		err := p.reconcileCapacities(ctx, desired, refresh)
		isOutdated := apierrors.IsNotFound(err) || apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err)
		if !isOutdated {
			return err
		}
	}
	list, err := p.cfg.Client.StorageV1().CSIStorageCapacities(p.cfg.Namespace).List(ctx, metav1.ListOptions{LabelSelector: p.selector()})
	if err != nil {
		return err
	}
	p.capacities = map[string]*storagev1.CSIStorageCapacity{}
	for i := range list.Items {
		p.capacities[list.Items[i].Name] = &list.Items[i]
	}
	return p.reconcileCapacities(ctx, desired, false)
}

// reconcileCapacities writes the differences between p.capacities and the desired objects. After an error it
// clears p.capacities, because a request that failed may have taken effect.
func (p *Provisioner) reconcileCapacities(ctx context.Context, desired map[string]*storagev1.CSIStorageCapacity, refresh bool) error {
	client := p.cfg.Client.StorageV1().CSIStorageCapacities(p.cfg.Namespace)
	var errs []error
	for name := range p.capacities {
		if desired[name] == nil {
			errs = append(errs, ignoreNotFound(client.Delete(ctx, name, metav1.DeleteOptions{})))
		}
	}

	written := map[string]*storagev1.CSIStorageCapacity{}
	for name, want := range desired {
		var err error
		switch have := p.capacities[name]; {
		case have == nil:
			written[name], err = client.Create(ctx, want, metav1.CreateOptions{})
		case refresh || !equality.Semantic.DeepEqual(have.Capacity, want.Capacity):
			have.Capacity = want.Capacity
			written[name], err = client.Update(ctx, have, metav1.UpdateOptions{})
		default:
			written[name] = have
		}
		errs = append(errs, err)
	}

	err := errors.Join(errs...)
	if err != nil {
		written = nil
	}
	p.capacities = written
	return err
}

// newCapacity returns the object for one class. Its name depends on all fields that are not updated.
func (p *Provisioner) newCapacity(node *corev1.Node, class string, bytes int64) *storagev1.CSIStorageCapacity {
	hostname := node.Labels[corev1.LabelHostname]
	owner := metav1.OwnerReference{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}
	if p.cfg.PodName != "" && p.cfg.PodUID != "" {
		owner.Kind = "Pod"
		owner.Name = p.cfg.PodName
		owner.UID = types.UID(p.cfg.PodUID)
	}

	return &storagev1.CSIStorageCapacity{
		ObjectMeta: metav1.ObjectMeta{
			Name:            "directory-" + digest(string(owner.UID)+"/"+hostname+"/"+class),
			Labels:          map[string]string{nodeLabel: digest(node.Name)},
			OwnerReferences: []metav1.OwnerReference{owner},
		},
		NodeTopology:     &metav1.LabelSelector{MatchLabels: map[string]string{corev1.LabelHostname: hostname}},
		StorageClassName: class,
		Capacity:         quantity(bytes),
	}
}
