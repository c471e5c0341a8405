package helmchart

import (
	"bytes"
	"context"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/holdfast-dev/holdfast/internal/localapi/applier"
)

const (
	// deleteTimeout bounds a deletion, which waits for the pods of a workload to stop.
	deleteTimeout = 10 * time.Minute
	// revisionPrefix begins the name of each Secret in which Helm stores a revision.
	revisionPrefix = "sh.helm.release.v1."
)

// pruner applies the rules of the manifest directory to Helm's objects. [applier.Applier] implements it.
type pruner interface {
	ReleaseClaims(ctx context.Context, release types.NamespacedName) ([]string, error)
	DeleteForHelm(ctx context.Context, d applier.HelmDeletion) error
	FormerAddresses(service *unstructured.Unstructured) []*unstructured.Unstructured
}

// A guard is the transport of the proxy between Helm and the API. No option of Helm
// covers all of its deletions: those of an upgrade, a rollback, a removal and a hook.
type guard struct {
	next   http.RoundTripper
	pruner pruner
	// deletion has the fields that all deletions of the command share.
	deletion applier.HelmDeletion

	// deleted holds the paths of the objects that Helm believes to have deleted. It
	// waits for the retained ones among them to disappear, so they are hidden from it.
	deleted sync.Map
}

func (g *guard) RoundTrip(req *http.Request) (*http.Response, error) {
	paths := request.RequestInfoFactory{APIPrefixes: sets.NewString("api", "apis"), GrouplessAPIPrefixes: sets.NewString("api")}
	info, err := paths.NewRequestInfo(req)
	if err != nil {
		return nil, err
	}
	resource := schema.GroupResource{Group: info.APIGroup, Resource: info.Resource}
	_, hidden := g.deleted.Load(req.URL.Path)
	switch {
	case resource == corev1.Resource("secrets") && strings.HasPrefix(info.Name, revisionPrefix):
		return g.next.RoundTrip(req)
	case req.Method == http.MethodDelete:
		return statusResponse(g.delete(req, resource, info))
	case req.Method == http.MethodGet && hidden:
		return statusResponse(apierrors.NewNotFound(resource, info.Name))
	case info.Verb == "create" && info.Subresource == "":
		return g.create(req, resource)
	case req.Method == http.MethodPatch:
		g.deleted.Delete(req.URL.Path) // server-side apply also creates
	}
	return g.next.RoundTrip(req)
}

func (g *guard) delete(req *http.Request, resource schema.GroupResource, info *request.RequestInfo) error {
	if info.Name == "" {
		return apierrors.NewMethodNotSupported(resource, info.Verb)
	}
	d := g.deletion
	d.Resource, d.Namespace, d.Name = resource, info.Namespace, info.Name
	if resource == corev1.Resource("namespaces") {
		d.Namespace = ""
	}
	ctx, cancel := context.WithTimeout(req.Context(), deleteTimeout)
	defer cancel()
	if err := g.pruner.DeleteForHelm(ctx, d); err != nil {
		return err
	}
	g.deleted.Store(req.URL.Path, true)
	return nil
}

// create gives a returning Service its addresses, and lets a hook recreate an object that was retained.
func (g *guard) create(req *http.Request, resource schema.GroupResource) (*http.Response, error) {
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}
	var obj unstructured.Unstructured
	if obj.UnmarshalJSON(body) != nil { // a revision, in protobuf
		return g.send(req, body)
	}
	if resource == corev1.Resource("services") {
		if resp, err := g.createWithFormerAddresses(req, &obj); resp != nil || err != nil {
			return resp, err
		}
	}
	path := req.URL.Path + "/" + obj.GetName()
	_, deleted := g.deleted.LoadAndDelete(path)
	resp, err := g.send(req, body)
	if err != nil || !deleted || resp.StatusCode != http.StatusConflict {
		return resp, err
	}
	resp.Body.Close()
	get := req.Clone(req.Context())
	get.Method, get.URL.Path, get.URL.RawQuery = http.MethodGet, path, ""
	return g.send(get, nil)
}

// createWithFormerAddresses returns no response if the Service has none that are still valid.
func (g *guard) createWithFormerAddresses(req *http.Request, service *unstructured.Unstructured) (*http.Response, error) {
	for _, candidate := range g.pruner.FormerAddresses(service) {
		body, err := candidate.MarshalJSON()
		if err != nil {
			return nil, err
		}
		resp, err := g.send(req, body)
		if err != nil || resp.StatusCode != http.StatusUnprocessableEntity {
			return resp, err
		}
		resp.Body.Close()
	}
	return nil, nil
}

// send passes a request on with another body.
func (g *guard) send(req *http.Request, body []byte) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.Body, req.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	return g.next.RoundTrip(req)
}

// statusResponse returns the API's response for an error, or for success.
func statusResponse(err error) (*http.Response, error) {
	status := metav1.Status{Status: metav1.StatusSuccess, Code: http.StatusOK}
	if known, ok := errors.AsType[*apierrors.StatusError](err); ok {
		status = known.Status()
	} else if err != nil {
		status = apierrors.NewInternalError(err).Status()
	}
	status.APIVersion, status.Kind = "v1", "Status"
	body, err := json.Marshal(status)
	return &http.Response{
		StatusCode: int(status.Code), Header: http.Header{"Content-Type": {"application/json"}},
		Body: io.NopCloser(bytes.NewReader(body)), ContentLength: int64(len(body)),
	}, err
}

// proxyHandler forwards the requests that have the token to target.
func proxyHandler(target *url.URL, transport http.RoundTripper, token string) http.Handler {
	forward := &httputil.ReverseProxy{
		Transport:     transport,
		FlushInterval: -1, // for watches
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			r.Out.Header.Del("Authorization") // the transport adds its own
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, err.Error(), http.StatusBadGateway)
		},
	}
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if subtle.ConstantTimeCompare([]byte(req.Header.Get("Authorization")), []byte("Bearer "+token)) != 1 {
			http.Error(w, "Unauthorized", http.StatusUnauthorized)
			return
		}
		forward.ServeHTTP(w, req)
	})
}
