package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
)

// failureAnnotation has the last failure of a chart, as JSON, on the Secret of a Helm revision.
const failureAnnotation = "holdfast.dev/chart-failure"

// immutable matches the API server's messages about fields that cannot be updated.
var immutable = regexp.MustCompile(`(^| )immutable([^\w-]|$)|may not change once set|updates to statefulset spec|cannot change roleRef`)

// API removes Helm's output from the objects in the API, once. After an error it can be called again.
func API(ctx context.Context, n Node, core corev1client.EventsGetter, meta metadata.Interface) error {
	// The marker is in the directory that a restore replaces together with the API's store.
	return n.once(n.Path("state", "helm-errors-removed"), func() error {
		// 0.4.0 kept its open edits in this file, with copies of Secrets.
		if err := os.Remove(n.Path("state", "edits.json")); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return errors.Join(
			deleteChartEvents(ctx, core.Events(metav1.NamespaceDefault)),
			rewriteChartFailures(ctx, meta.Resource(corev1.SchemeGroupVersion.WithResource("secrets"))),
		)
	})
}

// deleteChartEvents deletes the node's events about charts. The problems that persist get new events.
func deleteChartEvents(ctx context.Context, events corev1client.EventInterface) error {
	list, err := events.List(ctx, metav1.ListOptions{FieldSelector: "source=holdfast"})
	if err != nil {
		return fmt.Errorf("list events: %w", err)
	}
	for _, event := range list.Items {
		if !strings.Contains(event.Message, "HelmChart ") {
			continue
		}
		if err := events.Delete(ctx, event.Name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete event %s: %w", event.Name, err)
		}
	}
	return nil
}

// rewriteChartFailures converts the failures that are recorded on Helm's revisions.
func rewriteChartFailures(ctx context.Context, secrets metadata.Getter) error {
	list, err := secrets.List(ctx, metav1.ListOptions{LabelSelector: helmrecord.TrustedSelector})
	if err != nil {
		return fmt.Errorf("list Helm releases: %w", err)
	}
	for _, secret := range list.Items {
		failure, isChanged := chartFailure(secret.Annotations[failureAnnotation])
		if !isChanged {
			continue
		}
		// The resource version keeps a repeated attempt from overwriting a failure that has just been recorded.
		patch, err := json.Marshal(object{"metadata": object{
			"resourceVersion": secret.ResourceVersion,
			"annotations":     object{failureAnnotation: failure},
		}})
		if err != nil {
			return err
		}
		if _, err := secrets.Namespace(secret.Namespace).Patch(ctx, secret.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return fmt.Errorf("update Secret %s/%s: %w", secret.Namespace, secret.Name, err)
		}
	}
	return nil
}

// chartFailure converts the value of [failureAnnotation].
func chartFailure(annotation string) (converted string, isChanged bool) {
	var failure object
	_ = json.Unmarshal([]byte(annotation), &failure) // Most revisions have none.
	message, _ := failure["message"].(string)
	if message == "" || failure["masked"] == true {
		return annotation, false
	}

	cleaned := chartMessage(message)
	if immutable.MatchString(message) {
		cleaned += "; a field is immutable" // The removal of the release depends on this word.
	}
	failure["message"] = cleaned
	failure["masked"] = true
	delete(child(failure, "log"), "tail")

	encoded, _ := json.Marshal(failure) // It was decoded from JSON.
	return string(encoded), true
}
