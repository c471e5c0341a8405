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
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// publish reports the available bytes of each class to the scheduler: on every change, and once per
// syncPeriod to restore deleted objects.
func (p *Provisioner) publish(ctx context.Context, availableBytes map[string]int64) error {
	isCurrent := maps.Equal(availableBytes, p.published) && time.Since(p.publishedAt) < syncPeriod
	if p.cfg.SingleNode || isCurrent {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	p.publishedAt = time.Time{}
	if err := p.writeCapacities(ctx, availableBytes); err != nil {
		return fmt.Errorf("publish CSIStorageCapacity: %w", err)
	}
	p.published = availableBytes
	p.publishedAt = time.Now()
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
	if err := p.writeCapacities(ctx, nil); err != nil {
		p.cfg.Log.Warn("cannot withdraw storage capacity", "err", err)
	}
}

// writeCapacities creates, updates and deletes the node's CSIStorageCapacity objects, so that they match
// the available bytes by class.
func (p *Provisioner) writeCapacities(ctx context.Context, availableBytes map[string]int64) error {
	node, err := p.node(ctx)
	if err != nil {
		return err
	}
	client := p.cfg.Client.StorageV1().CSIStorageCapacities(p.cfg.Namespace)
	list, err := client.List(ctx, metav1.ListOptions{LabelSelector: p.selector()})
	if err != nil {
		return err
	}

	missing := map[string]*storagev1.CSIStorageCapacity{}
	for class, bytes := range availableBytes {
		c := p.newCapacity(node, class, bytes)
		missing[c.Name] = c
	}
	var errs []error
	for _, have := range list.Items {
		switch want := missing[have.Name]; {
		case want == nil:
			errs = append(errs, ignoreNotFound(client.Delete(ctx, have.Name, metav1.DeleteOptions{})))
		case !equality.Semantic.DeepEqual(have.Capacity, want.Capacity):
			have.Capacity = want.Capacity
			_, err := client.Update(ctx, &have, metav1.UpdateOptions{})
			errs = append(errs, err)
		}
		delete(missing, have.Name)
	}

	for _, want := range missing {
		_, err := client.Create(ctx, want, metav1.CreateOptions{})
		errs = append(errs, err)
	}
	return errors.Join(errs...)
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
