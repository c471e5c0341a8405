//go:build full

package localapi

import (
	"context"
	"testing"
	"time"

	storagemigrationv1 "k8s.io/api/storagemigration/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
)

// A migration reads the garbage collector's cache, which otherwise omits resources without objects.
func TestMigrationOfUnusedResource(t *testing.T) {
	s := start(t, nil)
	migrations := clientFor(t, s.AdminConfig()).StoragemigrationV1().StorageVersionMigrations()
	apply(t, s, "", `{apiVersion: storagemigration.k8s.io/v1, kind: StorageVersionMigration, metadata: {name: cronjobs},
		spec: {resource: {group: batch, resource: cronjobs}}}`)
	// It may need a discovery period, a bookmark and the controller's backoff.
	err := wait.PollUntilContextTimeout(t.Context(), time.Second, 6*time.Minute, true, func(ctx context.Context) (bool, error) {
		m, err := migrations.Get(ctx, "cronjobs", metav1.GetOptions{})
		return err == nil && meta.IsStatusConditionTrue(m.Status.Conditions, string(storagemigrationv1.MigrationSucceeded)), err
	})
	if err != nil {
		t.Fatalf("the migration did not succeed: %v", err)
	}
}
