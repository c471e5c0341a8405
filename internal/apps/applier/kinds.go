package applier

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/discovery"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Kinds that need special handling.
var (
	apiServiceKind   = schema.GroupKind{Group: "apiregistration.k8s.io", Kind: "APIService"}
	autoscalerKind   = schema.GroupKind{Group: "autoscaling", Kind: "HorizontalPodAutoscaler"}
	claimKind        = schema.GroupKind{Kind: "PersistentVolumeClaim"}
	clusterRoleKind  = schema.GroupKind{Group: "rbac.authorization.k8s.io", Kind: "ClusterRole"}
	configMapKind    = schema.GroupKind{Kind: "ConfigMap"}
	crdKind          = schema.GroupKind{Group: "apiextensions.k8s.io", Kind: "CustomResourceDefinition"}
	jobKind          = schema.GroupKind{Group: "batch", Kind: "Job"}
	namespaceKind    = schema.GroupKind{Kind: "Namespace"}
	podKind          = schema.GroupKind{Kind: "Pod"}
	serviceKind      = schema.GroupKind{Kind: "Service"}
	roleBindingKind  = schema.GroupKind{Group: "rbac.authorization.k8s.io", Kind: "RoleBinding"}
	secretKind       = schema.GroupKind{Kind: "Secret"}
	statefulSetKind  = schema.GroupKind{Group: "apps", Kind: "StatefulSet"}
	storageClassKind = schema.GroupKind{Group: "storage.k8s.io", Kind: "StorageClass"}
	volumeKind       = schema.GroupKind{Kind: "PersistentVolume"}
)

func kindOf(key manifest.Key) schema.GroupKind {
	return schema.GroupKind{Group: key.Group, Kind: key.Kind}
}

// isWorkload reports whether a kind is a built-in controller of pods.
func isWorkload(kind schema.GroupKind) bool {
	return kind.Group == "apps" || kind.Group == "batch" || kind == schema.GroupKind{Kind: "ReplicationController"}
}

// HasCABundles reports whether an object is an APIService or a webhook configuration.
func HasCABundles(key manifest.Key) bool {
	return kindOf(key) == apiServiceKind || (key.Group == "admissionregistration.k8s.io" && strings.HasSuffix(key.Kind, "WebhookConfiguration"))
}

// grantsAccess reports whether a kind grants a permission, or directs traffic to pods.
func grantsAccess(kind schema.GroupKind) bool {
	switch kind.Group {
	case "":
		return kind == serviceKind || kind.Kind == "Endpoints" || kind.Kind == "ServiceAccount"
	case "rbac.authorization.k8s.io", "admissionregistration.k8s.io", "apiregistration.k8s.io",
		"discovery.k8s.io", "networking.k8s.io", "gateway.networking.k8s.io":
		return true
	default:
		return false
	}
}

// storesData reports whether deleting an object of a kind can destroy data by itself.
func storesData(kind schema.GroupKind) bool {
	return kind == claimKind || kind == volumeKind || kind == namespaceKind || kind == crdKind
}

// dependencyKinds are the kinds that other objects depend on. They are applied first, in this order.
// Retries make any order converge. This order avoids failed attempts, and pods that start without their
// permissions or Service environment variables.
var dependencyKinds = []string{
	"Namespace", "CustomResourceDefinition", "RuntimeClass", "PriorityClass", "StorageClass", "CSIDriver", "IngressClass",
	"VolumeAttributesClass", "DeviceClass",
	"PersistentVolume", "ClusterTrustBundle", "ResourceQuota", "LimitRange", "ServiceAccount", "ClusterRole", "Role",
	"ClusterRoleBinding", "RoleBinding", "ConfigMap", "Secret", "PersistentVolumeClaim", "ResourceClaimTemplate",
	"ResourceClaim", "Service",
}

// rank orders kinds for applying. Pruning uses the reverse order.
func rank(kind schema.GroupKind) int {
	if i := slices.Index(dependencyKinds, kind.Kind); i >= 0 {
		return i
	}
	if kind.Group == "admissionregistration.k8s.io" {
		// A webhook that is registered before its backend can block the backend.
		return len(dependencyKinds) + 1
	}
	return len(dependencyKinds)
}

func compareKinds(a, b schema.GroupKind) int {
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Group, b.Group), cmp.Compare(a.Kind, b.Kind))
}

// A resource is the API endpoint of a kind.
type resource struct {
	gvr        schema.GroupVersionResource // with the preferred version
	versions   []string
	namespaced bool
}

// A catalog lists the kinds that the API server stores.
type catalog struct {
	resources map[schema.GroupKind]resource
	// incomplete is set if an API group failed discovery, so that a kind that is
	// missing from resources may exist.
	incomplete error
}

func discover(ctx context.Context, client *discovery.DiscoveryClient) (catalog, error) {
	_, lists, err := client.ServerGroupsAndResourcesWithContext(ctx)
	if err != nil && !discovery.IsGroupDiscoveryFailedError(err) {
		return catalog{}, fmt.Errorf("discover the API's kinds: %w", err)
	}
	c := catalog{resources: map[schema.GroupKind]resource{}, incomplete: err}
	for _, list := range lists { // a group's versions are in order of preference
		gv, err := schema.ParseGroupVersion(list.GroupVersion)
		if err != nil {
			return catalog{}, fmt.Errorf("discover the API's kinds: %w", err)
		}
		for _, served := range list.APIResources {
			isSubresource := strings.Contains(served.Name, "/")
			isManageable := slices.Contains(served.Verbs, "list") && slices.Contains(served.Verbs, "patch")
			if isSubresource || !isManageable {
				continue
			}
			kind := gv.WithKind(served.Kind).GroupKind()
			r, ok := c.resources[kind]
			if !ok {
				r = resource{gvr: gv.WithResource(served.Name), namespaced: served.Namespaced}
			}
			r.versions = append(r.versions, gv.Version)
			c.resources[kind] = r
		}
	}
	return c, nil
}

// key returns the key of a document's object. It differs from the document's
// own key for a custom resource, whose scope the parser does not know.
func (c catalog) key(d manifest.Document) manifest.Key {
	key := d.Key
	res, isServed := c.resources[kindOf(key)]
	if !isServed {
		return key
	}
	if res.namespaced {
		key.Namespace = cmp.Or(key.Namespace, manifest.DefaultNamespace)
	} else {
		key.Namespace = ""
	}
	return key
}

// kindOf returns the name of a resource's kind, or "" if the resource is not served.
func (c catalog) kindOf(name schema.GroupResource) string {
	for kind, res := range c.resources {
		if res.gvr.GroupResource() == name {
			return kind.Kind
		}
	}
	return ""
}
