package helmchart

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// The metadata that is added to the Secret of a revision. Helm copies the labels to the
// next revision, and drops the annotations whenever it rewrites the Secret.
const (
	// originLabel is originCreated or originAdopted.
	originLabel = "holdfast.dev/chart"
	// digestLabel identifies the documents and values that the revision was made from.
	digestLabel = "holdfast.dev/chart-digest"
	// pinLabel is the version that the digest pins, with "_" for "+", or is empty.
	pinLabel = "holdfast.dev/chart-version"
	// schemaLabel is schemaSkipped if Helm could not check the values against a schema, or is empty.
	schemaLabel = "holdfast.dev/chart-schema"
	// exemptLabel has the name of the prune annotation. So it is "false" while the document is exempt from pruning.
	exemptLabel = applier.PruneAnnotation
	// markLabel contains the applier's mark for the release's name. A copy of the release from a backup has another.
	markLabel = applier.MarkAnnotation
	// restorableLabel is "true" on an uninstalled revision that the return of its document restores.
	restorableLabel = "holdfast.dev/chart-restorable"

	// failureAnnotation contains a failure as JSON, on the last revision.
	failureAnnotation = "holdfast.dev/chart-failure"
	// removedAnnotation marks the end of a removal, and lists the claims that were retained.
	removedAnnotation = "holdfast.dev/chart-removed"

	schemaSkipped = "skipped"
	originCreated = "created"
	originAdopted = "adopted" // the release existed before its document
)

// Helm's statuses of a revision. All others start with "pending-".
const (
	statusDeployed     = "deployed"
	statusSuperseded   = "superseded"
	statusFailed       = "failed"
	statusUninstalling = "uninstalling"
	statusUninstalled  = "uninstalled"
)

// A revision is one version of a release.
type revision struct {
	// secret is the name of the Secret in which Helm stores the revision.
	secret string
	number int
	status string

	// origin is originCreated or originAdopted. It is "" if no document has been applied to the release.
	origin string
	digest string
	// mark is "" until the reconcile after an installation, and in the revisions of releases before 0.7.0.
	mark string
	// skipsSchema is set if a schema has not checked the values.
	skipsSchema bool
	// exempt is set if the release is exempt from pruning.
	exempt  bool
	failure failure

	// The fields below are valid if the status is statusUninstalled.

	// restorable is set if the return of the document restores the revision.
	restorable bool
	// removed is set once the removal is complete, including the deletion of the hooks' Jobs.
	removed bool
	// retainedClaims lists the claims that the removal has retained, as namespace/name separated by commas.
	retainedClaims string
}

func (r revision) isPending() bool { return strings.HasPrefix(r.status, "pending-") }

// A failure records the attempts to deploy one digest.
type failure struct {
	Digest   string `json:"digest"`
	Attempts int    `json:"attempts"`
	Message  string `json:"message"`
	// Log contains the last lines of a container that has crashed.
	Log health.Log `json:"log,omitzero"`

	// Masked is set if Message and Log have no secrets.
	Masked bool `json:"masked,omitempty"`
	// Passing is set if the cause is transient and will pass, such as an unreachable webhook.
	Passing bool `json:"passing,omitempty"`
	// Unfinished is set on a deployed revision that is the copy of a failed revision (see
	// [operation.adoptUnfinished]). The copy counts as failed even if its pods are ready.
	Unfinished bool `json:"unfinished,omitempty"`

	// Drifted is set on a deployed revision that is to be applied again; see [Controller.Reapply].
	Drifted bool `json:"drifted,omitempty"`
}

func (f failure) encode() string {
	text, _ := json.Marshal(f) // it has no field that can fail
	return string(text)
}

// A history is the revisions of a release, oldest first.
type history []revision

// last returns the newest revision, or zero.
func (h history) last() revision {
	if len(h) == 0 {
		return revision{}
	}
	return h[len(h)-1]
}

// lastWith returns the newest revision that has one of the statuses.
func (h history) lastWith(statuses ...string) (revision, bool) {
	for _, r := range slices.Backward(h) {
		if slices.Contains(statuses, r.status) {
			return r, true
		}
	}
	return revision{}, false
}

// isInstalled reports whether the release exists, and has not been uninstalled.
func (h history) isInstalled() bool { return len(h) > 0 && h.last().status != statusUninstalled }

// wasDeployed reports whether the release has ever got past its installation.
func (h history) wasDeployed() bool {
	_, ok := h.lastWith(statusDeployed, statusSuperseded)
	return ok
}

// histories returns the history of every release in a namespace, or in all, without untrusted revisions.
func (c *Controller) histories(ctx context.Context, namespace string) (map[types.NamespacedName]history, error) {
	return c.selectHistories(ctx, namespace, helmrecord.TrustedSelector)
}

// canOwn reports whether a release is installed, and can own objects in a namespace. The release may be untrusted.
func (c *Controller) canOwn(ctx context.Context, release types.NamespacedName, namespace string) (bool, error) {
	histories, err := c.selectHistories(ctx, release.Namespace, helmrecord.OwnerSelector(release, namespace))
	return histories[release].isInstalled(), err
}

func (c *Controller) selectHistories(ctx context.Context, namespace, selector string) (map[types.NamespacedName]history, error) {
	list, err := c.secrets.Namespace(namespace).List(ctx, metav1.ListOptions{LabelSelector: selector})
	if err != nil {
		return nil, fmt.Errorf("list Helm releases: %w", err)
	}
	all := map[types.NamespacedName]history{}
	for _, secret := range list.Items {
		if r, ok := revisionOf(&secret.ObjectMeta); ok {
			release := types.NamespacedName{Namespace: secret.Namespace, Name: secret.Labels["name"]}
			all[release] = append(all[release], r)
		}
	}
	for _, h := range all {
		slices.SortFunc(h, func(a, b revision) int { return cmp.Compare(a.number, b.number) })
	}
	return all, nil
}

// IsAdopted reports whether a release existed before its document. The removal of the document does not uninstall
// such a release.
func IsAdopted(ctx context.Context, client metadata.Interface, release types.NamespacedName) (bool, error) {
	c := &Controller{secrets: client.Resource(corev1.SchemeGroupVersion.WithResource("secrets"))}
	histories, err := c.histories(ctx, release.Namespace)
	h := histories[release]
	return h.isInstalled() && h.last().origin != originCreated, err
}

// revisionOf reads the metadata of a Secret, and reports whether it is that of a revision.
func revisionOf(secret *metav1.ObjectMeta) (revision, bool) {
	labels := secret.Labels
	annotations := secret.Annotations
	number, err := strconv.Atoi(labels["version"])
	if err != nil {
		return revision{}, false
	}

	r := revision{
		secret:      secret.Name,
		number:      number,
		status:      labels["status"],
		origin:      labels[originLabel],
		digest:      WithPin(labels[digestLabel], strings.ReplaceAll(labels[pinLabel], "_", "+")),
		mark:        labels[markLabel],
		skipsSchema: labels[schemaLabel] == schemaSkipped,
		exempt:      labels[exemptLabel] == "false",
		restorable:  labels[restorableLabel] == "true",
	}
	r.retainedClaims, r.removed = annotations[removedAnnotation]
	_ = json.Unmarshal([]byte(annotations[failureAnnotation]), &r.failure) // usually absent
	if r.failure.Message != "" && !r.failure.Masked {                      // only until package migrate has rewritten the Secret
		r.failure.Message = "Helm's message is hidden, because it could contain secrets"
		r.failure.Log.Tail = ""
	}
	return r, true
}

// patchRevision sets labels and annotations of a revision, and removes those whose value is nil.
func (c *Controller) patchRevision(ctx context.Context, namespace string, r revision, labels, annotations map[string]any) error {
	meta := map[string]any{}
	if labels != nil {
		meta["labels"] = labels
	}
	if annotations != nil {
		meta["annotations"] = annotations
	}
	patch, err := json.Marshal(map[string]any{"metadata": meta})
	if err != nil {
		return err
	}
	if _, err := c.secrets.Namespace(namespace).Patch(ctx, r.secret, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("mark revision %d: %w", r.number, err)
	}
	return nil
}
