package helmchart

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/endpoints/request"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/helmrecord"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// deleteTimeout bounds a deletion, which waits for the pods of a workload to stop.
const deleteTimeout = 10 * time.Minute

// taskKinds maps the resources of the hooks that have containers to their kinds.
var taskKinds = map[schema.GroupResource]string{batchv1.Resource("jobs"): "Job", corev1.Resource("pods"): "Pod"}

// A guard is the transport of the proxy between one Helm command and the API. It applies the rules for
// which Helm has no option: which revisions Helm sees, and what may be deleted, adopted, replaced and shrunk.
type guard struct {
	next    http.RoundTripper
	applier *applier.Applier
	cluster *rollout.Cluster
	command string // such as "upgrade"
	// deletion has the fields that all deletions of the command share.
	deletion applier.HelmDeletion
	// sizes are the sizes of the deployed revision's claims. They are set only for an upgrade.
	sizes map[types.NamespacedName]string
	// revision is the number of the revision that the command creates.
	revision int
	// rendered returns the objects of the revision that the command creates.
	rendered func(context.Context) ([]*unstructured.Unstructured, error)
	// deleteIfUntrusted is [Controller.deleteIfUntrusted].
	deleteIfUntrusted func(ctx context.Context, namespace, name string) error
	// passwords are the values of Secrets that the command must not change.
	passwords secretValues
	// isIrreplaceable reports whether a rollback must not delete an object. It is nil for other steps.
	isIrreplaceable func(context.Context, *metav1.PartialObjectMetadata) (bool, error)

	// deleted contains the paths of the objects whose deletion Helm has requested. Helm waits for each of
	// them to disappear, so the guard hides the objects that the applier has retained.
	deleted sync.Map
	// created contains the paths of the hooks that the command has created.
	created sync.Map
	// tasks contains the last state of each hook Job or Pod that the command has created and then deleted.
	// It maps a [health.Object] to a [rollout.Task].
	tasks sync.Map
	// foreign contains the existing objects that an upgrade is about to take over. It maps the path of
	// each object to the release that owns it, which is zero if there is none.
	foreign sync.Map
	// lastRead is the existing object that Helm has read last while it decides which objects it adopts.
	lastRead atomic.Pointer[health.Object]
	// hasRevision is set once Helm has created its revision, and begun to change objects.
	hasRevision atomic.Bool
}

// A target is an object that a request is about.
type target struct {
	resource        schema.GroupResource
	namespace, name string
	path            string
	// irreplaceable is set if the applier must retain the object instead of deleting it.
	irreplaceable bool
}

func (g *guard) RoundTrip(req *http.Request) (*http.Response, error) {
	paths := request.RequestInfoFactory{APIPrefixes: sets.NewString("api", "apis"), GrouplessAPIPrefixes: sets.NewString("api")}
	info, err := paths.NewRequestInfo(req)
	if err != nil {
		return nil, err
	}

	t := target{resource: schema.GroupResource{Group: info.APIGroup, Resource: info.Resource}, namespace: info.Namespace, name: info.Name, path: req.URL.Path}
	isSecret := t.resource == corev1.Resource("secrets")
	isRevision := isSecret && strings.HasPrefix(t.name, helmrecord.NamePrefix)
	switch {
	case isSecret && info.Verb == "list":
		return g.listSecrets(req)
	case isRevision && info.Verb == "get":
		return g.getRevision(req, t)
	case isRevision && info.Verb == "update":
		return g.updateRevision(req)
	case !info.IsResourceRequest || isRevision || info.Subresource != "":
		return g.next.RoundTrip(req)
	}

	switch info.Verb {
	case "get":
		return g.get(req, t)
	case "create":
		return g.create(req, t)
	case "patch":
		return g.patch(req, t)
	case "delete":
		return statusResponse(g.deleteUnlessIrreplaceable(req, t))
	case "deletecollection":
		return statusResponse(apierrors.NewMethodNotSupported(t.resource, info.Verb))
	default:
		return g.next.RoundTrip(req)
	}
}

// get forwards a read, unless Helm believes that it has deleted the object. While Helm decides which
// objects it adopts, get also rejects a terminating object, and records the objects of other owners.
func (g *guard) get(req *http.Request, t target) (*http.Response, error) {
	if _, isHidden := g.deleted.Load(t.path); isHidden {
		return statusResponse(apierrors.NewNotFound(t.resource, t.name))
	}
	resp, err := g.next.RoundTrip(req)
	mayAdopt := (g.command == "install" || g.command == "upgrade") && !g.hasRevision.Load()
	if err != nil || !mayAdopt || resp.StatusCode != http.StatusOK {
		return resp, err
	}

	body, err := io.ReadAll(resp.Body)
	resp.Body.Close()
	if err != nil {
		return nil, err
	}

	var obj metav1.PartialObjectMetadata
	err = json.Unmarshal(body, &obj)
	object := health.Object{Kind: obj.Kind, Namespace: obj.Namespace, Name: obj.Name}
	g.lastRead.Store(&object)
	if err == nil && obj.DeletionTimestamp != nil {
		return statusResponse(apierrors.NewBadRequest(applier.TerminatingError(object.String()).Error()))
	}

	if owner := applier.ReleaseOf(&obj); g.command == "upgrade" && owner != g.deletion.Release {
		g.foreign.Store(t.path, owner)
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

// stoppedAt reports whether the command has ended at an existing object, as Helm does when it rejects that object.
func (g *guard) stoppedAt(object health.Object) bool {
	last := g.lastRead.Load()
	return last != nil && *last == object && !g.hasRevision.Load()
}

// delete passes a deletion to the applier, which may retain the object. In both cases Helm no longer sees it.
func (g *guard) delete(ctx context.Context, t target) error {
	d := g.deletion
	d.Resource = t.resource
	d.Name = t.name
	d.Irreplaceable = t.irreplaceable
	// The request for a Namespace has that Namespace's own name as its namespace.
	if t.resource != corev1.Resource("namespaces") {
		d.Namespace = t.namespace
	}
	_, d.Created = g.created.Load(t.path)

	ctx, cancel := context.WithTimeout(ctx, deleteTimeout)
	defer cancel()
	if kind := taskKinds[t.resource]; kind != "" && d.Created {
		// The delete policy hook-failed removes a hook before its failure can be inspected, so its state is
		// saved first. If that fails, Helm's own error is reported.
		object := health.Object{Kind: kind, Namespace: t.namespace, Name: t.name}
		if task, err := g.cluster.InspectTask(ctx, object); err == nil {
			g.tasks.Store(object, task)
		}
	}

	if err := g.applier.DeleteForHelm(ctx, d); err != nil {
		return err
	}
	g.deleted.Store(t.path, true)
	return nil
}

// deletedTask returns the last state of a hook that the command has deleted, or zero.
func (g *guard) deletedTask(object health.Object) rollout.Task {
	value, _ := g.tasks.Load(object)
	task, _ := value.(rollout.Task)
	return task
}

// create forwards a creation. A Service that existed before gets its former addresses, and a hook replaces
// the hook of an earlier command.
func (g *guard) create(req *http.Request, t target) (*http.Response, error) {
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}

	var obj unstructured.Unstructured
	if obj.UnmarshalJSON(body) != nil {
		// Helm sends the objects of a chart as JSON, and the Secret of a revision as protobuf.
		g.hasRevision.Store(true)
		return g.createRevision(req, body)
	}

	t.name = obj.GetName()
	t.path += "/" + t.name
	if applier.IsHook(&obj) && t.name != "" {
		return g.createHook(req, t, body)
	}

	g.deleted.Delete(t.path)
	if t.resource == appsv1.Resource("deployments") {
		return g.writeDeployment(req, t, body)
	}
	if t.resource == corev1.Resource("services") {
		if resp, err := g.createWithFormerAddresses(req, &obj); resp != nil || err != nil {
			return resp, err
		}
	}
	return g.send(req, body)
}

// createHook creates a hook, after deleting the object of the same name that an earlier command has left.
// If the applier retains that object, Helm receives it in place of a new object.
func (g *guard) createHook(req *http.Request, t target, body []byte) (*http.Response, error) {
	defer g.deleted.Delete(t.path)
	for {
		resp, err := g.send(req, body)
		if err != nil {
			return nil, err
		}
		if resp.StatusCode != http.StatusConflict {
			g.created.Store(t.path, true)
			return resp, nil
		}
		resp.Body.Close()
		if _, isRetained := g.deleted.Load(t.path); isRetained {
			break
		}
		if err := g.delete(req.Context(), t); err != nil {
			return statusResponse(err)
		}
	}
	return g.sendGet(req, t)
}

func (g *guard) patch(req *http.Request, t target) (*http.Response, error) {
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}

	var obj metav1.PartialObjectMetadata
	if isApply(req) && yaml.Unmarshal(body, &obj) == nil && applier.IsHook(&obj) {
		return g.applyHook(req, t, body)
	}

	g.deleted.Delete(t.path) // server-side apply also creates
	if resp, err := g.markTakeover(req, t); resp != nil || err != nil {
		return resp, err
	}

	switch {
	case t.resource == corev1.Resource("secrets"):
		return g.sendRetaining(req, body, g.passwords[types.NamespacedName{Namespace: t.namespace, Name: t.name}])
	case t.resource == corev1.Resource("persistentvolumeclaims"):
		return g.patchClaim(req, t, body)
	case t.resource == appsv1.Resource("deployments"):
		return g.writeDeployment(req, t, body)
	case t.resource == appsv1.Resource("statefulsets") && g.command == "rollback":
		return g.rollBackStatefulSet(req, t, body)
	case t.resource == corev1.Resource("services") && isApply(req):
		return g.applyService(req, t, body)
	default:
		return g.send(req, body)
	}
}

// applyHook is createHook for a release that uses server-side apply. A plain apply would mistake the Job
// of an earlier command for the new Job, and would overwrite a retained Secret.
func (g *guard) applyHook(req *http.Request, t target, body []byte) (*http.Response, error) {
	defer g.deleted.Delete(t.path)
	if err := g.delete(req.Context(), t); err != nil {
		return statusResponse(err)
	}
	resp, err := g.sendGet(req, t)
	if err != nil || resp.StatusCode != http.StatusNotFound {
		return resp, err
	}
	resp.Body.Close()
	g.created.Store(t.path, true)
	return g.send(req, body)
}

// applyService forwards the server-side apply of a Service. If the apply creates a Service that existed
// before, the Service gets its former addresses.
func (g *guard) applyService(req *http.Request, t target, body []byte) (*http.Response, error) {
	resp, err := g.sendGet(req, t)
	if err != nil {
		return nil, err
	}
	resp.Body.Close()
	var service unstructured.Unstructured
	if resp.StatusCode == http.StatusNotFound && yaml.Unmarshal(body, &service) == nil {
		if resp, err := g.createWithFormerAddresses(req, &service); resp != nil || err != nil {
			return resp, err
		}
	}
	return g.send(req, body)
}

func isApply(req *http.Request) bool {
	return req.Header.Get("Content-Type") == string(types.ApplyYAMLPatchType)
}

// createWithFormerAddresses creates a Service with the addresses that it had before its deletion. It returns
// no response if none of them is still valid.
func (g *guard) createWithFormerAddresses(req *http.Request, service *unstructured.Unstructured) (*http.Response, error) {
	for _, candidate := range g.applier.FormerAddresses(service) {
		resp, err := g.sendJSON(req, candidate)
		if err != nil || resp.StatusCode != http.StatusUnprocessableEntity {
			return resp, err
		}
		resp.Body.Close()
	}
	return nil, nil
}

// send forwards a request with the given body.
func (g *guard) send(req *http.Request, body []byte) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.Body = io.NopCloser(bytes.NewReader(body))
	req.ContentLength = int64(len(body))
	return g.next.RoundTrip(req)
}

// sendJSON forwards a request with a value as its body.
func (g *guard) sendJSON(req *http.Request, value any) (*http.Response, error) {
	body, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	return g.send(req, body)
}

// sendGet reads an object in place of a request that would write it.
func (g *guard) sendGet(req *http.Request, t target) (*http.Response, error) {
	get := req.Clone(req.Context())
	get.Method = http.MethodGet
	get.URL.Path = t.path
	get.URL.RawQuery = ""
	return g.send(get, nil)
}

// statusResponse returns the API's response for an error, or for success.
func statusResponse(err error) (*http.Response, error) {
	status := metav1.Status{Status: metav1.StatusSuccess, Code: http.StatusOK}
	if known, ok := errors.AsType[*apierrors.StatusError](err); ok {
		status = known.Status()
	} else if err != nil {
		status = apierrors.NewInternalError(err).Status()
	}
	status.APIVersion = "v1"
	status.Kind = "Status"
	body, err := json.Marshal(status)
	return &http.Response{
		StatusCode: int(status.Code), Header: http.Header{"Content-Type": {"application/json"}},
		Body: io.NopCloser(bytes.NewReader(body)), ContentLength: int64(len(body)),
	}, err
}
