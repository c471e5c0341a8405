package helmchart

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A chart may have its data in another namespace than its release, and only these keys lead the applier there.
func TestInstalledKeys(t *testing.T) {
	for statuses, want := range map[string]string{
		"":                           "",
		"superseded deployed":        "ns2",
		"superseded deployed failed": "ns3 ns2",
		"failed failed":              "ns2 ns1",
		"superseded uninstalled":     "ns2",
	} {
		var revisions []*corev1.Secret
		for i, status := range strings.Fields(statuses) {
			data, err := helmrecord.Encode(content{Manifest: fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: {name: db, namespace: ns%d}}", i+1)})
			testkit.Must(t, err)
			secret := storedRevision(t, shop.Name, i+1, status, ownLabels)
			secret.Data["release"] = data
			revisions = append(revisions, secret)
		}

		keys, err := newFixture(t, t.TempDir(), revisions...).operation(t).installedKeys(t.Context())
		testkit.Must(t, err)
		var namespaces []string
		for _, key := range keys {
			namespaces = append(namespaces, key.Namespace)
		}
		if got := strings.Join(namespaces, " "); got != want {
			t.Errorf("the revisions %q: got objects in %q, want %q", statuses, got, want)
		}
	}
}
