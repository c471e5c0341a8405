package localapi

import (
	"fmt"
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	storagemigrationv1 "k8s.io/api/storagemigration/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A VolumeAttributesClass gets a finalizer, which only its controller removes.
func testAttributesClass(t *testing.T, s *Server) {
	classes := clientFor(t, s.AdminConfig()).StorageV1().VolumeAttributesClasses()
	apply(t, s, "", `{apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, metadata: {name: fast}, driverName: csi.example.com, parameters: {iops: high}}`)
	if err := classes.Delete(t.Context(), "fast", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	waitForDeletion(t, "the class", func() error {
		_, err := classes.Get(t.Context(), "fast", metav1.GetOptions{})
		return err
	})
}

func testStorageMigration(t *testing.T, s *Server) {
	const ns = "migration"
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, ns)
	crd := func(storeV2 bool) string {
		return fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.migration.example.com},
			spec: {group: migration.example.com, scope: Namespaced, names: {kind: Widget, plural: widgets}, versions: [
			{name: v1, served: true, storage: %t, schema: {openAPIV3Schema: {type: object}}},
			{name: v2, served: true, storage: %t, schema: {openAPIV3Schema: {type: object}}}]}}`, !storeV2, storeV2)
	}
	apply(t, s, "", crd(false))
	old := applyEventually(t, s, ns, `{apiVersion: migration.example.com/v1, kind: Widget, metadata: {name: old}}`)
	apply(t, s, "", crd(true))
	// The migration waits until its cache is newer than its start, which a quiet resource's is only
	// after the next bookmark.
	writes := 0
	write := func() {
		writes++
		applyEventually(t, s, ns, fmt.Sprintf(`{apiVersion: migration.example.com/v1, kind: Widget, metadata: {name: busy, labels: {writes: "%d"}}}`, writes))
	}
	write()
	apply(t, s, "", `{apiVersion: storagemigration.k8s.io/v1, kind: StorageVersionMigration, metadata: {name: widgets},
		spec: {resource: {group: migration.example.com, resource: widgets}}}`)
	testkit.Eventually(t, "the migration", func() error {
		write()
		m, err := client.StoragemigrationV1().StorageVersionMigrations().Get(t.Context(), "widgets", metav1.GetOptions{})
		if err == nil && !meta.IsStatusConditionTrue(m.Status.Conditions, string(storagemigrationv1.MigrationSucceeded)) {
			err = fmt.Errorf("status %+v", m.Status)
		}
		return err
	})
	migrated, err := widgets(s, "migration.example.com", "v1", ns).Get(t.Context(), "old", metav1.GetOptions{})
	if err != nil || migrated.GetResourceVersion() == old.GetResourceVersion() {
		t.Errorf("the object was not rewritten: %v, %v", migrated, err)
	}
}

// A node that uses no devices does not watch their resources.
func TestDevicesAreNotWatched(t *testing.T) {
	s := start(t, nil)
	createNode(t, s)
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, "plain")
	createPod(t, client, testPod("plain", "pod", func(p *corev1.Pod) { p.Labels = map[string]string{"app": "plain"} }))
	waitForPods(t, client, "plain", "app=plain", 1)
	for watched := range s.api.Load().informers.WaitForCacheSync(t.Context().Done()) {
		if watched.Elem().PkgPath() == reflect.TypeFor[resourcev1.ResourceClaim]().PkgPath() {
			t.Errorf("%s is watched", watched)
		}
	}
}
