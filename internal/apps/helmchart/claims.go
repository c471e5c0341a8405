package helmchart

import (
	"context"
	"net/http"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

var storageField = []string{"spec", "resources", "requests", "storage"}

// claimSizes returns the sizes that the deployed revision requests for its claims. Only an upgrade needs
// them, so the result is empty for any other step.
func (o *operation) claimSizes(ctx context.Context) (map[types.NamespacedName]string, error) {
	sizes := map[types.NamespacedName]string{}
	deployed, isDeployed := o.history.lastWith(statusDeployed)
	if !isDeployed || o.step != stepUpgrade {
		return sizes, nil
	}

	objects, err := o.objectsOf(ctx, deployed)
	if err != nil {
		return nil, err
	}

	for _, obj := range objects {
		if obj.GetKind() == "PersistentVolumeClaim" {
			size, _, _ := unstructured.NestedString(obj.Object, storageField...)
			sizes[types.NamespacedName{Namespace: obj.GetNamespace(), Name: obj.GetName()}] = size
		}
	}
	return sizes, nil
}

// installedKeys returns the objects that the release may have in the API: those of the revisions back to
// the last that was deployed or uninstalled.
func (o *operation) installedKeys(ctx context.Context) ([]manifest.Key, error) {
	var keys []manifest.Key
	for _, r := range slices.Backward(o.history) {
		c, err := o.contentOf(ctx, r)
		if err != nil {
			return nil, err
		}
		listed, _ := c.keys(o.release.Namespace) // Helm has created nothing from a document that does not parse.
		keys = append(keys, listed...)
		if r.status == statusDeployed || r.status == statusUninstalling || r.status == statusUninstalled {
			break
		}
	}
	return keys, nil
}

// patchClaim forwards a patch of a claim. After the rollback of an expansion, a claim is larger than its
// revision says, and the API would reject a patch that shrinks it. So the patch gets the claim's present
// size, unless an upgrade requests a new size.
func (g *guard) patchClaim(req *http.Request, t target, body []byte) (*http.Response, error) {
	var patch map[string]any
	if yaml.Unmarshal(body, &patch) != nil {
		return g.send(req, body)
	}
	requested, _, _ := unstructured.NestedString(patch, storageField...)
	size, err := resource.ParseQuantity(requested)
	isNewSize := g.command == "upgrade" && requested != g.sizes[types.NamespacedName{Namespace: t.namespace, Name: t.name}]
	if err != nil || isNewSize {
		return g.send(req, body)
	}

	claim, err := g.cluster.Client.CoreV1().PersistentVolumeClaims(t.namespace).Get(req.Context(), t.name, metav1.GetOptions{})
	if err != nil || claim.Spec.Resources.Requests.Storage().Cmp(size) <= 0 {
		return g.send(req, body)
	}
	return g.sendWith(req, patch, claim.Spec.Resources.Requests.Storage().String(), storageField...)
}

// rollBackStatefulSet forwards the patch of a rollback. If the patch scales the StatefulSet down, the claims of
// the removed replicas are retained, whatever the chart says.
func (g *guard) rollBackStatefulSet(req *http.Request, t target, body []byte) (*http.Response, error) {
	var patch map[string]any
	if yaml.Unmarshal(body, &patch) != nil {
		return g.send(req, body)
	}

	value, isPatched, _ := unstructured.NestedFieldNoCopy(patch, "spec", "replicas")
	replicas, isNumber := value.(float64)
	if !isNumber {
		replicas = 1 // the default
	}

	// A server-side apply without the field resets the replicas to the default, so it can scale down too.
	if !isPatched && !isApply(req) {
		return g.send(req, body)
	}

	set, err := g.cluster.Client.AppsV1().StatefulSets(t.namespace).Get(req.Context(), t.name, metav1.GetOptions{})
	if err == nil && int32(replicas) >= ptr.Deref(set.Spec.Replicas, 1) {
		return g.send(req, body)
	}
	retain := string(appsv1.RetainPersistentVolumeClaimRetentionPolicyType)
	return g.sendWith(req, patch, retain, "spec", "persistentVolumeClaimRetentionPolicy", "whenScaled")
}

// sendWith sets one field of a patch, and forwards the patch.
func (g *guard) sendWith(req *http.Request, patch map[string]any, value string, field ...string) (*http.Response, error) {
	parent := field[:len(field)-1]
	if old, _, _ := unstructured.NestedFieldNoCopy(patch, parent...); old == nil {
		unstructured.RemoveNestedField(patch, parent...) // it may be null
	}
	if err := unstructured.SetNestedField(patch, value, field...); err != nil {
		return nil, err
	}
	return g.sendJSON(req, patch)
}
