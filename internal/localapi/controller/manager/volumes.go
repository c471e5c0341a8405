package manager

import (
	"context"
	"time"

	"k8s.io/client-go/informers"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/volume/ephemeral"
	"k8s.io/kubernetes/pkg/controller/volume/persistentvolume"
	"k8s.io/kubernetes/pkg/controller/volume/pvprotection"
	"k8s.io/kubernetes/pkg/controller/volume/vacprotection"

	"github.com/holdfast-dev/holdfast/internal/localapi/controller/attachdetach"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/claimexpand"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/claimprotection"
)

// volumeResync bounds how long a claim waits for a volume that was created after
// it: the volume controller retries only at a resync. Upstream's is 15 s; on one
// node a resync reads a handful of cached objects.
const volumeResync = 5 * time.Second

func (m *Manager) volumeControllers() []descriptor {
	storage := on("persistentvolumeclaims", "persistentvolumes")
	return []descriptor{
		{"volumeBinding", account("persistent-volume-binder"), storage, m.volumeBinding},
		{"claimProtection", account("pvc-protection-controller"), storage, m.claimProtection},
		{"volumeProtection", account("pv-protection-controller"), storage, m.volumeProtection},
		{"attributesClassProtection", account("volumeattributesclass-protection-controller"), on("volumeattributesclasses.storage.k8s.io"), m.attributesClassProtection},
		{"claimExpansion", account("expand-controller"), storage, m.claimExpansion},
		{"ephemeralVolumes", account("ephemeral-volume-controller"), on("pods"), m.ephemeralVolumes},
		{"attachDetach", account("attachdetach-controller"), on("pods", "persistentvolumes", "volumeattachments.storage.k8s.io"), m.attachDetach},
	}
}

// volumeBinding has no volume plugins: provisioning, deleting and recycling are
// a provisioner's work. A released volume whose policy is Delete is left to the
// provisioner that created it.
func (m *Manager) volumeBinding(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	core := f.Core().V1()
	c, err := persistentvolume.NewController(ctx, persistentvolume.ControllerParameters{
		KubeClient:                client.Clientset,
		SyncPeriod:                volumeResync,
		VolumeInformer:            core.PersistentVolumes(),
		ClaimInformer:             core.PersistentVolumeClaims(),
		ClassInformer:             f.Storage().V1().StorageClasses(),
		PodInformer:               core.Pods(),
		NodeInformer:              core.Nodes(),
		EnableDynamicProvisioning: true,
	})
	if err != nil {
		return nil, err
	}
	return loops(c.Run), nil
}

func (m *Manager) claimProtection(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := claimprotection.New(ctx, client.Clientset, f, m.cfg.StaticPods)
	if err != nil {
		return nil, err
	}
	return loops(c.Run), nil
}

func (m *Manager) volumeProtection(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := pvprotection.NewPVProtectionController(klog.FromContext(ctx), f.Core().V1().PersistentVolumes(), client.Clientset)
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) attributesClassProtection(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := vacprotection.NewVACProtectionController(klog.FromContext(ctx), client.Clientset,
		f.Core().V1().PersistentVolumeClaims(), f.Core().V1().PersistentVolumes(), f.Storage().V1().VolumeAttributesClasses())
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) claimExpansion(_ context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	return claimexpand.New(claimexpand.Config{Client: client.Clientset, Informers: f, Log: m.cfg.Log}).Run, nil
}

func (m *Manager) ephemeralVolumes(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := ephemeral.NewController(ctx, client.Clientset, f.Core().V1().Pods(), f.Core().V1().PersistentVolumeClaims())
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) attachDetach(_ context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	return attachdetach.New(attachdetach.Config{Client: client.Clientset, Informers: f, Log: m.cfg.Log}).Run, nil
}
