package podrun

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	fieldManager = "holdfast-run"

	// settleTimeout is how long a new namespace may take to get its default service
	// account, or a new CustomResourceDefinition to be served. Both are polled every settleInterval.
	settleTimeout  = 10 * time.Second
	settleInterval = 50 * time.Millisecond

	// deleteObjectsTimeout bounds the deletion of all objects besides the workload.
	deleteObjectsTimeout = 30 * time.Second
)

// A createdObject is an object that the run must delete.
type createdObject struct {
	key    manifest.Key
	client dynamic.ResourceInterface
}

// createObjects creates the objects that the workload needs. It returns those that
// it created, even on error.
func (r *Runner) createObjects(ctx context.Context) ([]createdObject, error) {
	var created []createdObject
	for _, d := range r.plan.objects {
		obj := &unstructured.Unstructured{}
		if err := obj.UnmarshalJSON(d.Written); err != nil {
			return created, failf(CodeInvalid, "%s: %w", location(d), err)
		}
		client, err := r.resource(ctx, d)
		if err != nil {
			return created, r.createError(ctx, d, err)
		}
		if _, err := client.Create(ctx, obj, metav1.CreateOptions{FieldManager: fieldManager}); err != nil {
			return created, r.createError(ctx, d, err)
		}
		created = append(created, createdObject{d.Key, client})
	}
	return created, nil
}

// createWorkload creates the Pod or the Job. The caller calls start to begin watching it.
func (r *Runner) createWorkload(ctx context.Context) (start func(context.Context, *session) workload, err error) {
	p := r.plan
	opts := metav1.CreateOptions{FieldManager: fieldManager}
	if node := p.spec.NodeName; node != "" {
		if _, err := r.cfg.Client.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{}); apierrors.IsNotFound(err) {
			return nil, failf(CodeRejected, "%s: nodeName %q is not this node: remove the field", location(p.doc), node)
		}
	}
	if p.pod != nil {
		pod, err := r.createPod(ctx, p.pod, opts)
		if err != nil {
			return nil, r.createError(ctx, p.doc, err)
		}
		return func(ctx context.Context, s *session) workload { return startPod(ctx, s, pod) }, nil
	}

	// The Job's pod is first created as a dry run. If admission rejects it, the Job controller would retry forever.
	probe := &v1.Pod{ObjectMeta: *p.job.Spec.Template.ObjectMeta.DeepCopy(), Spec: *p.spec}
	probe.Name = ""
	probe.GenerateName = p.job.Name + "-"
	probe.Namespace = ""
	if _, err := r.createPod(ctx, probe, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}); err != nil {
		return nil, r.createError(ctx, p.doc, err)
	}
	job, err := r.cfg.Client.BatchV1().Jobs(p.doc.Key.Namespace).Create(ctx, p.job, opts)
	if err != nil {
		return nil, r.createError(ctx, p.doc, err)
	}
	return func(ctx context.Context, s *session) workload { return startJob(ctx, s, job) }, nil
}

// createPod creates a pod, waiting for the service account of a new namespace.
func (r *Runner) createPod(ctx context.Context, pod *v1.Pod, opts metav1.CreateOptions) (*v1.Pod, error) {
	retryCtx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for {
		created, err := r.cfg.Client.CoreV1().Pods(r.plan.doc.Key.Namespace).Create(ctx, pod, opts)
		noAccount := apierrors.IsForbidden(err) && strings.Contains(err.Error(), "error looking up service account")
		if !noAccount || !retry.Sleep(retryCtx, settleInterval) {
			return created, err
		}
	}
}

// createError explains why an object was not created, and gives the remedy.
func (r *Runner) createError(ctx context.Context, d manifest.Document, err error) error {
	var status apierrors.APIStatus
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case meta.IsNoMatchError(err):
		return failf(CodeInvalid, "%s: %w: add its CustomResourceDefinition", location(d), err)
	case apierrors.IsAlreadyExists(err) && d.Key == r.plan.doc.Key:
		return failf(CodeInvalid, "%s already exists: delete it, or use generateName instead of name", location(d))
	case apierrors.IsAlreadyExists(err):
		return failf(CodeInvalid, "%s already exists and is left unchanged: remove it from the file, or rename it", location(d))
	case errors.As(err, &status) && status.Status().Code < http.StatusInternalServerError:
		return failf(CodeInvalid, "%s: rejected by the API: %w", location(d), err)
	default:
		return failf(CodeFailed, "%s: create: %w", location(d), err)
	}
}

// deleteObjects deletes the created objects and their dependents, in reverse order.
func (r *Runner) deleteObjects(ctx context.Context, created []createdObject) error {
	ctx, cancel := context.WithTimeout(ctx, deleteObjectsTimeout)
	defer cancel()
	var errs []error
	for _, o := range slices.Backward(created) {
		err := o.client.Delete(ctx, o.key.Name, metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationBackground)})
		if err != nil && !apierrors.IsNotFound(err) {
			errs = append(errs, failf(CodeFailed, "delete %s: %w", o.key, err))
		}
	}
	return errors.Join(errs...)
}

// resource returns the client for a document's object.
func (r *Runner) resource(ctx context.Context, d manifest.Document) (dynamic.ResourceInterface, error) {
	plural, _ := meta.UnsafeGuessKindToResource(d.GVK) // correct for every built-in kind
	namespaced := d.Key.Namespace != ""
	if isCustom(d) {
		served, err := r.discover(ctx, d.GVK)
		if err != nil {
			return nil, err
		}
		plural.Resource = served.Name
		namespaced = served.Namespaced
	}
	if !namespaced {
		return r.cfg.Objects.Resource(plural), nil
	}
	return r.cfg.Objects.Resource(plural).Namespace(cmp.Or(d.Key.Namespace, metav1.NamespaceDefault)), nil
}

// discover returns the resource of a custom kind. It waits for the kind only if the
// run has created a CustomResourceDefinition.
func (r *Runner) discover(ctx context.Context, kind schema.GroupVersionKind) (metav1.APIResource, error) {
	createsDefinition := slices.ContainsFunc(r.plan.objects, func(d manifest.Document) bool { return d.Key.Kind == "CustomResourceDefinition" })
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for {
		list, err := r.cfg.Client.Discovery().ServerResourcesForGroupVersion(kind.GroupVersion().String())
		if err == nil {
			for _, served := range list.APIResources {
				if served.Kind == kind.Kind && !strings.Contains(served.Name, "/") {
					return served, nil
				}
			}
		} else if !apierrors.IsNotFound(err) {
			return metav1.APIResource{}, err
		}
		if !createsDefinition || !retry.Sleep(ctx, settleInterval) {
			return metav1.APIResource{}, &meta.NoKindMatchError{GroupKind: kind.GroupKind(), SearchedVersions: []string{kind.Version}}
		}
	}
}
