package helmchart

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
)

// A revision is untrusted if a user other than an administrator has written it. The API rejects such a revision for
// a release that [Controller.Manages], so those of a HelmChart's release are older than the HelmChart.
// [Controller.histories] and [operation.contentOf] hide them from the node, and the guard hides them from the
// node's Helm. They are deleted only when the node stores a revision of its own, so a HelmChart that cannot be
// installed costs the user no history.

// deleteUntrusted deletes the untrusted revisions of the releases that have a document, once the node has installed
// or adopted them. Such revisions would mislead or block the owner's own Helm commands.
func (r *round) deleteUntrusted(ctx context.Context, histories map[types.NamespacedName]history) error {
	if len(r.desired.charts) == 0 {
		return nil
	}
	list, err := r.secrets.List(ctx, metav1.ListOptions{LabelSelector: helmrecord.Selector + "," + helmrecord.UntrustedLabel})
	if err != nil {
		return fmt.Errorf("list untrusted Helm revisions: %w", err)
	}

	var errs []error
	for _, secret := range list.Items {
		release := types.NamespacedName{Namespace: secret.Namespace, Name: secret.Labels["name"]}
		if r.desired.charts[release] != nil && histories[release].last().origin != "" {
			errs = append(errs, r.deleteIfUntrusted(ctx, secret.Namespace, secret.Name))
		}
	}
	return errors.Join(errs...)
}

// deleteIfUntrusted deletes a Secret if it is an untrusted revision, whatever finalizers its writer has added.
func (c *Controller) deleteIfUntrusted(ctx context.Context, namespace, name string) error {
	secrets := c.secrets.Namespace(namespace)
	secret, err := secrets.Get(ctx, name, metav1.GetOptions{})
	if err == nil && !helmrecord.IsUntrusted(secret) {
		return nil
	}
	if err == nil {
		c.cfg.Log.Warn("deleting a revision of a HelmChart's release that no administrator has written", "object", "Secret "+namespace+"/"+name)
		err = secrets.Delete(ctx, name, metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(secret.UID))})
	}
	if err == nil {
		// After the deletion, the API accepts no new finalizer.
		_, err = secrets.Patch(ctx, name, types.MergePatchType, []byte(`{"metadata":{"finalizers":null}}`), metav1.PatchOptions{})
	}
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("delete the untrusted revision %s/%s: %w", namespace, name, err)
	}
	return nil
}

// listSecrets forwards a request for a list of Secrets, so that the API omits untrusted revisions.
func (g *guard) listSecrets(req *http.Request) (*http.Response, error) {
	query := req.URL.Query()
	query.Set("labelSelector", strings.TrimPrefix(query.Get("labelSelector")+",!"+helmrecord.UntrustedLabel, ","))
	req = req.Clone(req.Context())
	req.URL.RawQuery = query.Encode()
	return g.next.RoundTrip(req)
}

// getRevision forwards the request for a revision, and reports an untrusted revision as missing.
func (g *guard) getRevision(req *http.Request, t target) (*http.Response, error) {
	resp, err := g.next.RoundTrip(req)
	if err != nil || resp.StatusCode != http.StatusOK {
		return resp, err
	}
	body, err := io.ReadAll(resp.Body)
	resp.Body.Close()
	if err != nil {
		return nil, err
	}

	obj, _, err := scheme.Codecs.UniversalDeserializer().Decode(body, nil, nil)
	if err != nil {
		return nil, fmt.Errorf("decode %s: %w", t.path, err)
	}
	if secret, ok := obj.(*corev1.Secret); !ok || helmrecord.IsUntrusted(secret) {
		return statusResponse(apierrors.NewNotFound(t.resource, t.name))
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

// createRevision forwards the creation of the command's revision. Helm cannot know that an untrusted Secret has
// the same name, so that Secret is deleted.
func (g *guard) createRevision(req *http.Request, body []byte) (*http.Response, error) {
	if err := g.deleteIfUntrusted(req.Context(), g.deletion.Release.Namespace, g.revisionName()); err != nil {
		return statusResponse(err)
	}
	return g.sendRevision(req, body)
}

// revisionName returns the name of the Secret of the revision that the command creates.
func (g *guard) revisionName() string {
	return helmrecord.NamePrefix + g.deletion.Release.Name + ".v" + strconv.Itoa(g.revision)
}
