package helmchart

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/applier"
)

// The metadata that is added to the Secret of a revision. Helm copies the labels to the
// next revision, but not the annotation.
const (
	// originLabel is originCreated or originAdopted.
	originLabel = "holdfast.dev/chart"
	// digestLabel identifies the documents and values that the revision was made from.
	digestLabel = "holdfast.dev/chart-digest"
	// exemptLabel is "false" while the document is exempt from pruning.
	exemptLabel = applier.PruneAnnotation
	// failureAnnotation holds a failure as JSON, on the last revision.
	failureAnnotation = "holdfast.dev/chart-failure"

	originCreated = "created"
	originAdopted = "adopted" // the release existed before its document
)

// Helm's statuses of a revision, besides those that start with "pending-".
const (
	statusDeployed     = "deployed"
	statusSuperseded   = "superseded"
	statusFailed       = "failed"
	statusUninstalling = "uninstalling"
	statusUninstalled  = "uninstalled"
)

// A revision is one version of a release.
type revision struct {
	secret string
	number int
	status string

	origin  string // "" if no document has been applied to the release
	digest  string
	exempt  bool
	failure failure
}

// A failure records the attempts to deploy one digest.
type failure struct {
	Digest   string `json:"digest"`
	Attempts int    `json:"attempts"`
	Message  string `json:"message"`
	// Log holds the last lines of a container that has crashed.
	Log health.Log `json:"log,omitzero"`

	// Obstacle is why the revision is not rolled back, and Requested is set once the operator has
	// overruled that.
	Obstacle  string `json:"obstacle,omitempty"`
	Requested bool   `json:"requested,omitempty"`
	// RolledBack is set on the revision that a rollback of a guarded chart has created.
	RolledBack bool `json:"rolledBack,omitempty"`
	// LastGood is the number of the last revision that worked, if the deployed one has failed.
	LastGood int `json:"lastGood,omitempty"`
	// Replaces is the number of the last revision that worked, on a deployed one that has yet to prove
	// itself. Nothing has failed then, and only Attempts and Inherited are set besides.
	Replaces int `json:"replaces,omitempty"`
	// Inherited is the obstacle of an earlier revision, past which a rollback would lead.
	Inherited string `json:"inherited,omitempty"`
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

// lastGood returns the revision to which a rollback returns, or zero.
func (h history) lastGood() revision {
	deployed, _ := h.lastWith(statusDeployed)
	for _, r := range slices.Backward(h) {
		good, ok := h.numbered(r.failure.LastGood)
		if ok && r.number >= deployed.number {
			return good
		}
	}
	return deployed
}

// numbered returns the revision that has the number.
func (h history) numbered(number int) (revision, bool) {
	for _, r := range h {
		if r.number == number {
			return r, true
		}
	}
	return revision{}, false
}

// obstacle returns why a failed revision since the last good one was not rolled back, or "".
func (h history) obstacle() string {
	deployed, _ := h.lastWith(statusDeployed)
	for _, r := range slices.Backward(h) {
		if r.number >= deployed.number && r.failure.Obstacle != "" {
			return r.failure.Obstacle
		}
	}
	return ""
}

// histories returns the history of every release in a namespace, or in all.
func (c *Controller) histories(ctx context.Context, namespace string) (map[types.NamespacedName]history, error) {
	list, err := c.secrets.Namespace(namespace).List(ctx, metav1.ListOptions{LabelSelector: "owner=helm"})
	if err != nil {
		return nil, fmt.Errorf("list Helm releases: %w", err)
	}
	all := map[types.NamespacedName]history{}
	for _, secret := range list.Items {
		labels := secret.Labels
		r := revision{
			secret: secret.Name, status: labels["status"],
			origin: labels[originLabel], digest: labels[digestLabel], exempt: labels[exemptLabel] == "false",
		}
		if r.number, err = strconv.Atoi(labels["version"]); err != nil {
			continue // not Helm's
		}
		_ = json.Unmarshal([]byte(secret.Annotations[failureAnnotation]), &r.failure) // usually absent
		release := types.NamespacedName{Namespace: secret.Namespace, Name: labels["name"]}
		all[release] = append(all[release], r)
	}
	for _, h := range all {
		slices.SortFunc(h, func(a, b revision) int { return cmp.Compare(a.number, b.number) })
	}
	return all, nil
}

// mark sets the exemption and the failure of a revision, unless it has them.
func (c *Controller) mark(ctx context.Context, namespace string, r revision, exempt bool, f failure) error {
	if r.exempt == exempt && r.failure == f {
		return nil
	}
	labels, annotations := map[string]any{exemptLabel: nil}, map[string]any{failureAnnotation: nil}
	if exempt {
		labels[exemptLabel] = "false"
	}
	if f != (failure{}) {
		text, err := json.Marshal(f)
		if err != nil {
			return err
		}
		annotations[failureAnnotation] = string(text)
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"labels": labels, "annotations": annotations}})
	if err != nil {
		return err
	}
	if _, err := c.secrets.Namespace(namespace).Patch(ctx, r.secret, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("mark revision %d: %w", r.number, err)
	}
	return nil
}
