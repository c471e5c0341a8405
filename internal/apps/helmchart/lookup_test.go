package helmchart

import (
	"context"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// revisionWith returns the Secret of a release's first revision, which has the objects in text.
func revisionWith(t *testing.T, release, status string, further labels.Set, text string) *corev1.Secret {
	t.Helper()
	secret := storedRevision(t, release, 1, status, further)
	data, err := helmrecord.Encode(content{Manifest: text})
	testkit.Must(t, err)
	secret.Data["release"] = data
	return secret
}

// memberOf returns the metadata of an object that claims to belong to a release in the namespace of shop.
func memberOf(release, namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Namespace: namespace, Name: name,
		Labels:      map[string]string{"app.kubernetes.io/managed-by": "Helm"},
		Annotations: map[string]string{"meta.helm.sh/release-name": release, "meta.helm.sh/release-namespace": shop.Namespace},
	}
}

func TestShortNamesMeanOnlyAdministratorsServices(t *testing.T) {
	service := func(name string) string { return "{apiVersion: v1, kind: Service, metadata: {name: " + name + "}}" }
	f := newFixture(t, t.TempDir(),
		revisionWith(t, "museum", statusDeployed, ownLabels, service("museum")),
		revisionWith(t, "users", statusDeployed, forgedLabels, service("users")),
		revisionWith(t, "removed", statusUninstalled, ownLabels, service("removed")),
	)
	for name, release := range map[string]string{"museum": "museum", "imitation": "museum", "users": "users", "removed": "removed", "plain": ""} {
		_, err := f.core.Services(shop.Namespace).Create(t.Context(), &corev1.Service{ObjectMeta: memberOf(release, shop.Namespace, name)}, metav1.CreateOptions{})
		testkit.Must(t, err)
	}
	f.cfg.Applier.Update(applier.Desired{Documents: []manifest.Document{{Key: manifest.Key{Kind: "Service", Namespace: "tools", Name: "charts"}}}})

	var resolved string
	f.cfg.LookupLocal = func(_ context.Context, host string) []netip.Addr {
		if !strings.HasSuffix(host, ".svc") && host != "museum.kube-system" { // the latter is in the DNS settings
			return nil
		}
		resolved = host
		return []netip.Addr{netip.MustParseAddr("192.0.2.1")}
	}
	op := f.preview(newChart(parse(t, header+"  chart: oci://registry.example/shop\n")[0]), nil)
	for host, want := range map[string]string{
		"charts.tools":          "charts.tools.svc",
		"museum":                "museum.kube-system.svc",
		"museum.kube-system":    "museum.kube-system",
		"plain.kube-system.svc": "plain.kube-system.svc",
		"charts":                "",
		"museum.":               "",
		"pod.charts.tools":      "",
		"plain":                 "",
		"plain.kube-system":     "",
		"imitation":             "",
		"users":                 "",
		"removed":               "",
	} {
		resolved = ""
		if addresses := op.lookup(t.Context(), host); resolved != want || (len(addresses) > 0) != (want != "") {
			t.Errorf("%s: got the addresses %v of %q, want those of %q", host, addresses, resolved, want)
		}
	}
}
