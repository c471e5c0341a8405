package applier_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// An outage fails the requests whose path ends with a suffix.
type outage struct{ suffix atomic.Pointer[string] }

func (o *outage) begin(suffix string) { o.suffix.Store(&suffix) }
func (o *outage) end()                { o.suffix.Store(nil) }

// wrap returns a client configuration that is subject to the outage.
func (o *outage) wrap(cfg *rest.Config) *rest.Config {
	cfg = rest.CopyConfig(cfg)
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(req *http.Request) (*http.Response, error) {
			if suffix := o.suffix.Load(); suffix != nil && strings.HasSuffix(req.URL.Path, *suffix) {
				return nil, errors.New("an outage")
			}
			return next.RoundTrip(req)
		})
	})
	return cfg
}

const (
	clusterRole = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: root}}"
	rootRole    = "clusterroles.rbac.authorization.k8s.io/root"
	gadgetCRD   = `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: gadgets.example.com}, spec: {
  group: example.com, scope: Namespaced, names: {kind: Gadget, plural: gadgets},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}`
	// unreachable makes the discovery of one API group fail.
	unreachable = `{apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.down.example.com}, spec: {
  group: down.example.com, version: v1, groupPriorityMinimum: 1, versionPriority: 1, insecureSkipTLSVerify: true, service: {namespace: default, name: absent}}}`
)

func ownerRef(apiVersion, kind, name, uid string) string {
	return fmt.Sprintf("{apiVersion: %s, kind: %s, name: %q, uid: %q}", apiVersion, kind, name, uid)
}

// withOwners returns metadata with owner references. Its last reference has a kind that does not exist, which
// stops the garbage collector from removing the object or its other references.
func withOwners(refs ...string) string {
	return "ownerReferences: [" + strings.Join(refs, ", ") + ", " + ownerRef("example.org/v1", "Unknown", "x", "unknown") + "]"
}

// clusters returns clients for the namespace "default", and for a namespace that the API server lists before it.
func clusters(t *testing.T, cfg *rest.Config) (own, guest cluster) {
	own = newCluster(t, cfg)
	guest = own
	guest.namespace = "a-guest"
	return own, guest
}

func TestReferencesOfOtherNamespaces(t *testing.T) {
	client, cfg := api(t)
	c, guest := clusters(t, cfg)
	must(client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: guest.namespace}}, metav1.CreateOptions{}))
	c.create("customresourcedefinitions.apiextensions.k8s.io", gadgetCRD)
	c.create("apiservices.apiregistration.k8s.io", unreachable)
	guest.create("gadgets.example.com", "{apiVersion: example.com/v1, kind: Gadget, metadata: {name: g}}")
	eventually(t, func() string {
		if _, _, err := client.Discovery().ServerGroupsAndResources(); err == nil {
			return "discovery does not fail yet"
		}
		return ""
	})

	var failing outage
	shop := types.NamespacedName{Namespace: "default", Name: "shop"}

	t.Run("a reference that cannot be resolved blocks nothing", func(t *testing.T) {
		c, guest := clusters(t, cfg)
		r := start(t, failing.wrap(cfg))
		bad := withOwners(
			ownerRef("v1", "ConfigMap", "a/b", "1"), ownerRef("v1", "ConfigMap", ".", "2"), ownerRef("v1", "Node", "%", "3"),
			ownerRef("down.example.com/v1", "Widget", "w", "4"), ownerRef("example.com/v1", "Gadget", "g", "5"),
		)
		guest.create("persistentvolumeclaims", claim("bad", bad))
		guest.create("statefulsets.apps", statefulSet("bad", bad))
		c.create("persistentvolumeclaims", claim("bad", bad))
		defer c.delete("persistentvolumeclaims/bad")
		r.update(docs(t, clusterRole))
		c.awaitPresent(rootRole)

		failing.begin("/gadgets")
		defer failing.end()
		if got, err := r.ReleaseClaims(t.Context(), shop, nil); len(got) > 0 || err != nil {
			t.Errorf("got the claims %q and the error %v, want neither", got, err)
		}
		r.update(nil)
		c.awaitAbsent(rootRole)
	})

	t.Run("a copied UID does not hide an owner", func(t *testing.T) {
		c, guest := clusters(t, cfg)
		r := start(t, cfg)
		r.update(docs(t, clusterRole))
		c.awaitPresent(rootRole)
		c.create("configmaps", "{apiVersion: v1, kind: ConfigMap, metadata: {name: middle, "+c.ownedBy(rootRole)+"}}")
		guest.create("persistentvolumeclaims", claim("copy", withOwners(ownerRef("v1", "ConfigMap", "middle", c.field("configmaps/middle", identity)))))
		c.create("persistentvolumeclaims", claim("data", c.ownedBy("configmaps/middle")))

		r.update(nil)
		c.awaitAbsent("configmaps/middle")
		c.want("persistentvolumeclaims/data", "{.metadata.ownerReferences}{.metadata.deletionTimestamp}", "")
	})

	t.Run("an outage that may hide a claim stops the pruning, with a warning", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, failing.wrap(cfg))
		for _, tc := range []struct{ root, document, middle, apiVersion, kind string }{
			{rootRole, clusterRole, "serviceaccounts", "v1", "ServiceAccount"},
			{"configmaps/root", "{apiVersion: v1, kind: ConfigMap, metadata: {name: root}}", "gadgets.example.com", "example.com/v1", "Gadget"},
		} {
			r.update(docs(t, tc.document))
			root := c.awaitPresent(tc.root)
			c.create(tc.middle, fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: middle, %s}}", tc.apiVersion, tc.kind, c.ownedBy(tc.root)))
			name := strings.ToLower(tc.kind)
			c.create("persistentvolumeclaims", claim(name, c.ownedBy(tc.middle+"/middle")))

			failing.begin("/" + name + "s")
			r.update(nil)
			awaitText(t, r.warned, "root: it is no longer in the manifests, but cannot be pruned: find the owners of default/")
			c.want(tc.root, identity, root)

			failing.end()
			c.awaitAbsent(tc.root)
			c.want("persistentvolumeclaims/"+name, "{.metadata.ownerReferences}{.metadata.deletionTimestamp}", "")
			eventually(t, r.warned)
		}
	})

	t.Run("a kind that cannot be listed is not pruned, with a warning", func(t *testing.T) {
		cache, _ := caches.LoadAndDelete(cfg.Host) // it would replace the list
		defer caches.Store(cfg.Host, cache)
		c, r := newCluster(t, cfg), start(t, failing.wrap(cfg))
		r.update(docs(t, "{apiVersion: example.com/v1, kind: Gadget, metadata: {name: removed}}"))
		c.awaitPresent("gadgets.example.com/removed")
		r.awaitIdle(t)
		failing.begin("/gadgets")
		r.update(nil)
		awaitText(t, r.warned, "removed: it is no longer in the manifests, but cannot be pruned: list Gadget.example.com")
		failing.end()
		c.awaitAbsent("gadgets.example.com/removed")
		eventually(t, r.warned)
	})

	t.Run("Helm's annotations count only in the namespaces of the release", func(t *testing.T) {
		c, guest := clusters(t, cfg)
		r := start(t, cfg)
		const member = "annotations: {meta.helm.sh/release-name: shop, meta.helm.sh/release-namespace: default}"
		c.create("persistentvolumeclaims", claim("own", member))
		guest.create("persistentvolumeclaims", claim("annotated", member))
		guest.create("pods", "{apiVersion: v1, kind: Pod, metadata: {name: annotated, "+member+"}, spec: {containers: [{name: c, image: i}], "+
			"volumes: [{name: v, persistentVolumeClaim: {claimName: mounted}}]}}")

		for kind, want := range map[manifest.Key][]string{
			{Group: "rbac.authorization.k8s.io", Kind: "Role"}: {"default/own"},
			{Kind: "Node"}:                      {"default/own"},
			{Group: "apps", Kind: "Deployment"}: {"a-guest/annotated", "a-guest/mounted", "default/own"},
		} {
			key := manifest.Key{Group: kind.Group, Kind: kind.Kind, Namespace: guest.namespace, Name: "x"}
			if diff := cmp.Diff(want, must(r.ReleaseClaims(t.Context(), shop, []manifest.Key{key}))); diff != "" {
				t.Errorf("a release with %s (-want +got):\n%s", key, diff)
			}
		}
	})
}
