package diskconfig

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedv1 "k8s.io/client-go/kubernetes/typed/storage/v1"
	storageutil "k8s.io/kubernetes/pkg/apis/storage/util"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// This file puts the StorageClasses of a node's configuration into its API
// at each start, and takes out those that have left the configuration.
//
// A class that somebody else made is never touched, even if it has the name of one of
// ours; and while such a class is the default, none of ours is.

// label marks the classes that are ours.
const label = "holdfast.dev/configured"

// InstallerConfig says what to install. All but Default is required.
type InstallerConfig struct {
	Client  typedv1.StorageClassInterface
	Classes []*storagev1.StorageClass
	Default string // the name of one of Classes
	Log     *slog.Logger
}

// An Installer installs the classes of one configuration.
type Installer struct {
	cfg   InstallerConfig
	tried chan struct{}
}

// NewInstaller returns an Installer that has done nothing yet.
func NewInstaller(cfg InstallerConfig) *Installer {
	return &Installer{cfg: cfg, tried: make(chan struct{})}
}

// Tried is closed after the first attempt, whatever came of it: a store on a full disk
// must not keep pods from starting.
func (in *Installer) Tried() <-chan struct{} { return in.tried }

// Run tries until it has succeeded, and returns nil when ctx is done.
func (in *Installer) Run(ctx context.Context) error {
	err := in.install(ctx)
	close(in.tried)
	for failures := 1; err != nil && ctx.Err() == nil; failures++ {
		in.cfg.Log.Warn("storage classes are not installed; trying again", "err", err)
		if retry.Sleep(ctx, retry.Backoff(failures, time.Second, time.Minute)) {
			err = in.install(ctx)
		}
	}
	<-ctx.Done()
	return nil
}

func (in *Installer) install(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	list, err := in.cfg.Client.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list storage classes: %w", err)
	}
	missing := in.wanted(list.Items)
	var errs []error
	for _, have := range list.Items {
		want := missing[have.Name]
		switch {
		case ours(have) && (want == nil || !same(have, *want)):
			// Little of a class can be updated, and its volumes do not depend on it.
			errs = append(errs, in.cfg.Client.Delete(ctx, have.Name, *metav1.NewPreconditionDeleteOptions(string(have.UID))))
			continue
		case want != nil && !same(have, *want):
			in.cfg.Log.Warn("a storage class differs from the section disks, and stays as it is because the node did not make it", "object", have.Name)
		}
		delete(missing, have.Name)
	}
	for _, want := range missing {
		_, err := in.cfg.Client.Create(ctx, want, metav1.CreateOptions{})
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// wanted returns the classes as they are to be beside those that exist, by name.
func (in *Installer) wanted(existing []storagev1.StorageClass) map[string]*storagev1.StorageClass {
	otherDefault := slices.ContainsFunc(existing, func(c storagev1.StorageClass) bool { return !ours(c) && isDefault(c) })
	all := map[string]*storagev1.StorageClass{}
	for _, class := range in.cfg.Classes {
		class = class.DeepCopy()
		metav1.SetMetaDataLabel(&class.ObjectMeta, label, "true")
		if class.Name == in.cfg.Default && !otherDefault {
			metav1.SetMetaDataAnnotation(&class.ObjectMeta, storageutil.IsDefaultStorageClassAnnotation, "true")
		}
		all[class.Name] = class
	}
	return all
}

func ours(c storagev1.StorageClass) bool { return metav1.HasLabel(c.ObjectMeta, label) }

func isDefault(c storagev1.StorageClass) bool { return storageutil.IsDefaultAnnotation(c.ObjectMeta) }

// same compares what the configuration can say of a class.
func same(a, b storagev1.StorageClass) bool {
	return a.Provisioner == b.Provisioner && equality.Semantic.DeepEqual(a.ReclaimPolicy, b.ReclaimPolicy) && isDefault(a) == isDefault(b)
}
