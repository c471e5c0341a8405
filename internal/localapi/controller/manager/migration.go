package manager

import (
	"context"
	"fmt"

	storagemigrationv1 "k8s.io/api/storagemigration/v1"
	apiextensionsclient "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset/typed/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/informers"
	"k8s.io/kubernetes/pkg/controller/storageversionmigrator"
)

const migrationsResource = "storageversionmigrations.storagemigration.k8s.io"

// storageMigration rewrites the objects of the resource that a StorageVersionMigration names. It
// finds them in the garbage collector's cache.
func (m *Manager) storageMigration(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	objects, err := dynamic.NewForConfig(client.config)
	if err != nil {
		return nil, err
	}
	extensions, err := apiextensionsclient.NewForConfig(client.config)
	if err != nil {
		return nil, err
	}
	migrations := f.Storagemigration().V1().StorageVersionMigrations()
	return loops(
		storageversionmigrator.NewCustomResourceController(ctx, client.Clientset, migrations, extensions.CustomResourceDefinitions()).Run,
		storageversionmigrator.NewResourceVersionController(ctx, client.Clientset, client.Discovery(), client.metadata, migrations, m.cfg.Mapper).Run,
		storageversionmigrator.NewSVMController(ctx, client.Clientset, objects, migrations, "storage-version-migrator-controller", m.cfg.Mapper, m.graph).Run,
	), nil
}

// migratingResources returns the resources of the unfinished migrations. The garbage collector must
// watch them even if they have no objects, or their migrations would never finish.
func (m *Manager) migratingResources(ctx context.Context, client client) (sets.Set[schema.GroupResource], error) {
	if used, err := m.cfg.Usage.InUse(ctx, schema.ParseGroupResource(migrationsResource)); err != nil || !used {
		return nil, err
	}
	list, err := client.StoragemigrationV1().StorageVersionMigrations().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list storage version migrations: %w", err)
	}
	resources := sets.New[schema.GroupResource]()
	for _, migration := range list.Items {
		conditions := migration.Status.Conditions
		hasSucceeded := meta.IsStatusConditionTrue(conditions, string(storagemigrationv1.MigrationSucceeded))
		hasFailed := meta.IsStatusConditionTrue(conditions, string(storagemigrationv1.MigrationFailed))
		if !hasSucceeded && !hasFailed {
			resources.Insert(schema.GroupResource(migration.Spec.Resource))
		}
	}
	return resources, nil
}
