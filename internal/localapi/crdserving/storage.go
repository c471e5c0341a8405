package crdserving

import (
	"io"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/registry/generic"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/storagebackend"
	"k8s.io/apiserver/pkg/storage/storagebackend/factory"
	"k8s.io/client-go/tools/cache"
)

// A storageHook may change the configuration of the storage of one version of a custom resource.
type storageHook func(cfg *storagebackend.ConfigForResource, version string) error

// hookedOptions calls a hook before each storage is created. Only then is the codec complete.
type hookedOptions struct {
	getter generic.RESTOptionsGetter
	hook   storageHook
	// created is called after each storage is created, with the function that destroys it. May be nil.
	created func(destroy func())
}

func withStorageHook(getter generic.RESTOptionsGetter, hook storageHook) hookedOptions {
	return hookedOptions{getter: getter, hook: hook}
}

func (o hookedOptions) GetRESTOptions(resource schema.GroupResource, example runtime.Object) (generic.RESTOptions, error) {
	options, err := o.getter.GetRESTOptions(resource, example)
	create := options.Decorator
	options.Decorator = func(
		original *storagebackend.ConfigForResource, prefix string, key func(runtime.Object) (string, error),
		newObject, newList func() runtime.Object, attributes storage.AttrFunc, triggers storage.IndexerFuncs, indexers *cache.Indexers,
	) (storage.Interface, factory.DestroyFunc, error) {
		cfg := *original
		if err := o.hook(&cfg, newObject().GetObjectKind().GroupVersionKind().Version); err != nil {
			return nil, nil, err
		}
		store, destroy, err := create(&cfg, prefix, key, newObject, newList, attributes, triggers, indexers)
		if err == nil && o.created != nil {
			o.created(destroy)
		}
		return store, destroy, err
	}
	return options, err
}

// borrowCodec is the storageHook of the shared handler, which serves reads and has no schemas. It makes
// the storage use the codec of the definition's [fullHandler].
func (s *Server) borrowCodec(cfg *storagebackend.ConfigForResource, version string) error {
	name := cfg.GroupResource.String()
	d := s.definition(name)
	if d == nil {
		return apierrors.NewNotFound(apiextensionsv1.Resource("customresourcedefinitions"), name)
	}
	cfg.Codec = borrowedCodec{s, d, version}
	return nil
}

// A borrowedCodec uses the codec of a full handler without retaining it.
type borrowedCodec struct {
	server     *Server
	definition *Definition
	version    string
}

func (c borrowedCodec) load() (runtime.Codec, error) {
	h, err := c.server.acquire(c.definition)
	if err != nil {
		return nil, err
	}
	return h.codec(c.version)
}

func (c borrowedCodec) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	codec, err := c.load()
	if err != nil {
		return nil, nil, err
	}
	return codec.Decode(data, defaults, into)
}

// Encode is needed when the objects of a deleted definition are marked for deletion.
func (c borrowedCodec) Encode(obj runtime.Object, w io.Writer) error {
	codec, err := c.load()
	if err != nil {
		return err
	}
	return codec.Encode(obj, w)
}

func (c borrowedCodec) Identifier() runtime.Identifier {
	return runtime.Identifier(c.definition.Digest + "/" + c.version)
}
