package applier

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/cachedlist"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// retainTemplateSizes edits obj so that no claim template of a StatefulSet requests more than it does in
// the live StatefulSet. The templates are immutable, so a larger size reaches the claims through
// expandClaim instead.
func (s session) retainTemplateSizes(ctx context.Context, key manifest.Key, obj *unstructured.Unstructured) error {
	if kindOf(key) != statefulSetKind {
		return nil
	}
	live, err := s.typed.AppsV1().StatefulSets(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	if err != nil {
		return err
	}

	spec := mapping(obj.Object, "spec")
	for i, template := range mappings(spec["volumeClaimTemplates"]) {
		if i >= len(live.Spec.VolumeClaimTemplates) {
			break
		}
		current := live.Spec.VolumeClaimTemplates[i].Spec.Resources.Requests.Storage()
		claimSpec := mapping(template, "spec")
		resources := mapping(claimSpec, "resources")
		requests := mapping(resources, "requests")
		desired, err := apiresource.ParseQuantity(fmt.Sprint(requests["storage"]))
		if err == nil && desired.Cmp(*current) > 0 {
			requests["storage"] = current.String()
		}
	}
	return nil
}

// A claimUse is a volume or a claim template of a document.
type claimUse struct {
	doc           manifest.Document
	field         string
	templateIndex int // -1 for a volume
}

// syncClaims calls syncClaim for the claims that the documents' pods may use.
func (r *round) syncClaims(ctx context.Context) error {
	uses := map[types.NamespacedName][]claimUse{}
	for key, d := range r.desired {
		add := func(name, field string, templateIndex int) {
			claim := types.NamespacedName{Namespace: key.Namespace, Name: name}
			uses[claim] = append(uses[claim], claimUse{d, field, templateIndex})
		}
		for name, field := range mountedClaims(d) {
			add(name, field, -1)
		}
		for i, template := range claimTemplates(d) {
			add(claimPattern(template, d.Key.Name), fmt.Sprintf("spec.volumeClaimTemplates[%d]", i), i)
		}
	}
	if len(uses) == 0 {
		return nil
	}

	r.watch(claimKind, anyChange)
	claims, err := cachedlist.List[*corev1.PersistentVolumeClaim](ctx, r.cfg.Cache, r.resources[claimKind].gvr, r.typed.CoreV1().PersistentVolumeClaims("").List)
	if err != nil {
		return err
	}
	for _, claim := range claims {
		for _, name := range slices.Compact([]string{claim.Name, withAnyOrdinal(claim.Name)}) {
			for _, use := range uses[types.NamespacedName{Namespace: claim.Namespace, Name: name}] {
				if err := r.syncClaim(ctx, use, claim); err != nil {
					r.failed(ctx, keyOf(claimKind, claim).String(), err)
				}
			}
		}
	}
	return nil
}

// anyOrdinal stands for the end of the name of a StatefulSet's claim.
const anyOrdinal = "-*"

func withAnyOrdinal(claim string) string {
	if stem := strings.TrimRight(claim, "0123456789"); strings.HasSuffix(stem, "-") {
		return strings.TrimSuffix(stem, "-") + anyOrdinal
	}
	return claim
}

// syncClaim warns if a claim that is in use is being deleted, and expands a claim whose template has grown.
func (r *round) syncClaim(ctx context.Context, use claimUse, claim *corev1.PersistentVolumeClaim) error {
	switch {
	case claim.Status.Phase != corev1.ClaimBound:
		return nil
	case claim.DeletionTimestamp != nil:
		return r.warnDeleting(ctx, use.doc, use.field, claim)
	case use.templateIndex >= 0 && r.accepted.docs[use.doc.Key].Equal(use.doc):
		return r.expandClaim(ctx, use.doc, use.templateIndex, claim)
	default:
		return nil
	}
}

// mountedClaims returns the claims that a document's pods mount by name. It maps each name to the path of
// the volume in the document.
func mountedClaims(d manifest.Document) map[string]string {
	pod, prefix := d.Pod()
	if pod == nil {
		return nil
	}
	fields := map[string]string{}
	for i, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim != nil {
			fields[v.PersistentVolumeClaim.ClaimName] = fmt.Sprintf("%sspec.volumes[%d]", prefix, i)
		}
	}
	return fields
}

func claimTemplates(d manifest.Document) []corev1.PersistentVolumeClaim {
	if set, ok := d.Object.(*appsv1.StatefulSet); ok {
		return set.Spec.VolumeClaimTemplates
	}
	return nil
}

// claimPattern returns the result of withAnyOrdinal for the claims of a StatefulSet's template.
func claimPattern(template corev1.PersistentVolumeClaim, set string) string {
	return template.Name + "-" + set + anyOrdinal
}

// expandClaim raises a claim's request to the size in its template.
func (r *round) expandClaim(ctx context.Context, d manifest.Document, templateIndex int, claim *corev1.PersistentVolumeClaim) error {
	size := claimTemplates(d)[templateIndex].Spec.Resources.Requests.Storage()
	if size.Cmp(*claim.Spec.Resources.Requests.Storage()) <= 0 {
		return nil
	}

	key := keyOf(claimKind, claim)
	patch := fmt.Appendf(nil, `{"spec":{"resources":{"requests":{"storage":%q}}}}`, size)
	_, err := r.mergePatch(ctx, key, json.RawMessage(patch))
	switch {
	case err == nil:
		r.cfg.Log.Info("expanded a claim to the size in its template", "object", key.String(), "to", size.String())
	case apierrors.IsForbidden(err), apierrors.IsInvalid(err):
		r.watch(storageClassKind, anyChange)
		field := fmt.Sprintf("spec.volumeClaimTemplates[%d].spec.resources.requests.storage", templateIndex)
		message := fmt.Sprintf("cannot expand claim %s to %s: %v", claim.Name, size, err)
		const remedy = "undo the edit, or set allowVolumeExpansion in the claim's StorageClass"
		r.warnings = append(r.warnings, d.Warning(health.ClaimNotExpanded, field, message, remedy))
	default:
		return err
	}
	return nil
}

// warnDeleting warns that only a running pod keeps a deleted claim in existence.
func (r *round) warnDeleting(ctx context.Context, d manifest.Document, field string, claim *corev1.PersistentVolumeClaim) error {
	pv, err := r.typed.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil {
		return err
	}
	r.watch(volumeKind, anyChange)

	effect := "its data is deleted"
	patch := shellword.Command("holdfast kubectl patch pv", pv.Name).Flag("-p", `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
	hint := shellword.Remedyf("to keep the data, first run %q", patch)
	if pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		effect = "it loses its volume"
		hint = shellword.Remedyf("the data remains in PersistentVolume %s, which a new claim does not get by itself", pv.Name)
	}
	message := fmt.Sprintf("claim %s/%s is being deleted: %s as soon as its pod stops or is replaced", claim.Namespace, claim.Name, effect)
	r.warnings = append(r.warnings, d.Warning(health.ClaimDeleting, field, message, hint))
	return nil
}
