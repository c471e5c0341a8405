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

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// managedLabel marks the classes that an Installer manages.
const managedLabel = wellknown.ConfiguredClass

// nameAnnotation records the name of a managed class. A user's copy of the class has the label too, but
// has another name, and so is not managed. The classes of 0.1.0 and 0.2.0 lack the annotation.
const nameAnnotation = "holdfast.dev/configured-name"

// restoreDelay is the time from a change to the next reconciliation. A user can replace a class, or
// move the default, with two commands in that time.
const restoreDelay = 5 * time.Second

// InstallerConfig configures an Installer. All fields but Default are required.
type InstallerConfig struct {
	Client  typedv1.StorageClassInterface
	Classes []*storagev1.StorageClass
	Default string // the name of one of Classes
	Log     *slog.Logger
}

// An Installer creates the configured StorageClasses, and creates them again if they are deleted. It
// deletes the classes that were removed from the configuration.
//
// It never modifies a class that it did not create, even one with a configured name. While such a
// class is the default, no managed class is.
type Installer struct {
	cfg   InstallerConfig
	tried chan struct{}
}

// NewInstaller returns an Installer; call Run to install the classes.
func NewInstaller(cfg InstallerConfig) *Installer {
	return &Installer{cfg: cfg, tried: make(chan struct{})}
}

// Tried is closed after the first attempt, even a failed one: a store on a full disk must not
// prevent pods from starting.
func (in *Installer) Tried() <-chan struct{} { return in.tried }

// Run maintains the classes, and returns nil when ctx is done.
func (in *Installer) Run(ctx context.Context) error {
	version, err := in.install(ctx)
	close(in.tried)
	for failures := 0; ctx.Err() == nil; {
		if err == nil {
			err = in.waitForChange(ctx, version)
		}
		delay := restoreDelay
		if err == nil {
			failures = 0
		} else if ctx.Err() == nil {
			failures++
			delay = retry.Backoff(failures, time.Second, time.Minute)
			in.cfg.Log.Warn("cannot install storage classes; retrying", "err", err)
		}
		if retry.Sleep(ctx, delay) {
			version, err = in.install(ctx)
		}
	}
	return nil
}

// waitForChange returns once a class has changed since the given resource version, or the watch
// has ended.
func (in *Installer) waitForChange(ctx context.Context, version string) error {
	w, err := in.cfg.Client.Watch(ctx, metav1.ListOptions{ResourceVersion: version})
	if err != nil {
		return fmt.Errorf("watch storage classes: %w", err)
	}
	defer w.Stop()
	select {
	case <-w.ResultChan():
	case <-ctx.Done():
	}
	return nil
}

// install reconciles the classes, and returns the resource version that it read them at.
func (in *Installer) install(ctx context.Context) (version string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	list, err := in.cfg.Client.List(ctx, metav1.ListOptions{})
	if err != nil {
		return "", fmt.Errorf("list storage classes: %w", err)
	}

	missing := in.desired(list.Items)
	var errs []error
	for _, have := range list.Items {
		want := missing[have.Name]
		isDesired := want != nil
		isCurrent := isDesired && sameSettings(have, *want)
		switch {
		case isManaged(have) && !isCurrent:
			// A class is replaced instead of updated, because most of its fields are immutable. Existing
			// volumes do not depend on their class.
			opts := metav1.NewPreconditionDeleteOptions(string(have.UID))
			err := in.cfg.Client.Delete(ctx, have.Name, *opts)
			errs = append(errs, err)
			continue
		case isDesired && !isCurrent:
			in.cfg.Log.Warn("storage class differs from the disks section; leaving it unchanged because the node did not create it", "object", have.Name)
		}
		delete(missing, have.Name)
	}

	for _, want := range missing {
		_, err := in.cfg.Client.Create(ctx, want, metav1.CreateOptions{})
		errs = append(errs, err)
	}
	return list.ResourceVersion, errors.Join(errs...)
}

// desired returns the desired classes by name, given the existing ones.
func (in *Installer) desired(existing []storagev1.StorageClass) map[string]*storagev1.StorageClass {
	otherDefault := slices.ContainsFunc(existing, func(c storagev1.StorageClass) bool { return !isManaged(c) && isDefault(c) })
	all := map[string]*storagev1.StorageClass{}
	for _, class := range in.cfg.Classes {
		class = class.DeepCopy()
		metav1.SetMetaDataLabel(&class.ObjectMeta, managedLabel, "true")
		metav1.SetMetaDataAnnotation(&class.ObjectMeta, nameAnnotation, class.Name)
		if class.Name == in.cfg.Default && !otherDefault {
			metav1.SetMetaDataAnnotation(&class.ObjectMeta, storageutil.IsDefaultStorageClassAnnotation, "true")
		}
		all[class.Name] = class
	}
	return all
}

func isManaged(c storagev1.StorageClass) bool {
	name, named := c.Annotations[nameAnnotation]
	isCopy := named && name != c.Name
	return metav1.HasLabel(c.ObjectMeta, managedLabel) && !isCopy
}

func isDefault(c storagev1.StorageClass) bool { return storageutil.IsDefaultAnnotation(c.ObjectMeta) }

// sameSettings compares the fields that the configuration determines.
func sameSettings(a, b storagev1.StorageClass) bool {
	sameProvisioner := a.Provisioner == b.Provisioner
	samePolicy := equality.Semantic.DeepEqual(a.ReclaimPolicy, b.ReclaimPolicy)
	sameDefault := isDefault(a) == isDefault(b)
	return sameProvisioner && samePolicy && sameDefault
}
