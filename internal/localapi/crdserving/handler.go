package crdserving

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/apiserver"
	crdlisters "k8s.io/apiextensions-apiserver/pkg/client/listers/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/controller/finalizer"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/storage/storagebackend"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kube-openapi/pkg/validation/spec"
)

// upstreamHandler is the part of upstream's unexported handler type that is used here.
type upstreamHandler interface {
	http.Handler
	// GetCustomResourceListerCollectionDeleter creates the storages of a definition, if no request has.
	GetCustomResourceListerCollectionDeleter(*apiextensionsv1.CustomResourceDefinition) (finalizer.ListerCollectionDeleter, error)
}

// A fullHandler is upstream's handler for one Definition, with its schemas. In contrast, the shared
// handler serves the reads of all definitions, and has no schemas.
type fullHandler struct {
	upstreamHandler

	crd    *apiextensionsv1.CustomResourceDefinition
	codecs sync.Map // runtime.Codec by version
	// destroy destroys the storages. Requests in flight still complete: destroying a storage ends only its
	// watches, and a full handler serves no watches.
	destroy func()
}

// acquire returns the full handler of d, and postpones its release.
func (s *Server) acquire(d *Definition) (*fullHandler, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.handler != nil {
		d.idle.Reset(s.retention)
		return d.handler, nil
	}
	h, err := s.newFullHandler(d)
	if err != nil {
		return nil, err
	}
	d.handler = h
	d.idle = time.AfterFunc(s.retention, d.release)
	return h, nil
}

func (d *Definition) release() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.handler != nil {
		d.handler.destroy()
		d.handler = nil
	}
}

func (s *Server) newFullHandler(d *Definition) (*fullHandler, error) {
	crd, err := d.Unpack()
	if err != nil {
		return nil, err
	}

	alive, destroy := context.WithCancel(context.Background()) //nolint:forbidigo // the handler outlives the request that needs it
	h := &fullHandler{crd: crd, destroy: destroy}
	generic := s.config.GenericConfig
	extra := s.config.ExtraConfig
	options := withStorageHook(extra.CRDRESTOptionsGetter, func(cfg *storagebackend.ConfigForResource, version string) error {
		h.codecs.Store(version, cfg.Codec)
		return nil
	})
	options.created = func(destroyStorage func()) { context.AfterFunc(alive, destroyStorage) }
	// The nil arguments are for discovery and establishing, which are the shared handler's work. The map
	// of built-in schemas is empty, because a definition's document includes the schemas that it refers
	// to. A nil map would make server-side apply ignore the definition's schema.
	h.upstreamHandler, err = apiextensions.NewCustomResourceDefinitionHandler(
		nil, nil, fixedInformer{s.lister, crd}, s.notFound, options, generic.AdmissionControl, nil,
		extra.ServiceResolver, extra.AuthResolverWrapper, extra.MasterCount, s.GenericAPIServer.Authorizer,
		generic.RequestTimeout, time.Duration(generic.MinRequestTimeout)*time.Second,
		map[string]*spec.Schema{}, generic.MaxRequestBodyBytes,
	)
	if err != nil {
		destroy()
		return nil, fmt.Errorf("create the handler of %s: %w", d.Name, err)
	}
	return h, nil
}

// codec returns the codec between the store and one version.
func (h *fullHandler) codec(version string) (runtime.Codec, error) {
	if _, err := h.GetCustomResourceListerCollectionDeleter(h.crd); err != nil {
		return nil, fmt.Errorf("load the schema of %s: %w", h.crd.Name, err)
	}
	stored, _ := h.codecs.Load(version)
	codec, ok := stored.(runtime.Codec)
	if !ok {
		return nil, fmt.Errorf("%s no longer has the version %s", h.crd.Name, version)
	}
	return codec, nil
}

// A fixedInformer gives a full handler its one definition. It emits no events, because a changed
// definition gets a new handler.
type fixedInformer struct {
	// The embedded lister reads from the shared informer.
	crdlisters.CustomResourceDefinitionLister

	crd *apiextensionsv1.CustomResourceDefinition
}

// Informer returns an informer that is never started.
func (f fixedInformer) Informer() cache.SharedIndexInformer {
	return cache.NewSharedIndexInformer(&cache.ListWatch{}, f.crd, 0, nil)
}

func (f fixedInformer) Lister() crdlisters.CustomResourceDefinitionLister { return f }

// Get returns the definition with its current metadata and conditions. A deleted definition has no
// conditions: its handler serves no request, but still decodes the last events of its watches.
func (f fixedInformer) Get(name string) (*apiextensionsv1.CustomResourceDefinition, error) {
	crd := *f.crd
	if current, err := f.CustomResourceDefinitionLister.Get(name); err == nil && current.UID == crd.UID {
		crd.ObjectMeta = current.ObjectMeta
		crd.Status.Conditions = current.Status.Conditions
	}
	return &crd, nil
}
