package localapi

import (
	"reflect"

	"github.com/emicklei/go-restful/v3"
	genericregistry "k8s.io/apiserver/pkg/registry/generic/registry"
	"k8s.io/apiserver/pkg/registry/rest"
	genericapiserver "k8s.io/apiserver/pkg/server"
	printerstorage "k8s.io/kubernetes/pkg/printers/storage"
)

// compactGroups releases about 4 MiB that upstream retains for installed groups,
// and that the server does not need to serve them.
func compactGroups(groups []*genericapiserver.APIGroupInfo) {
	var printers rest.TableConvertor
	for _, group := range groups {
		// The schemas were converted for server-side apply during installation.
		group.StaticOpenAPISpec = nil
		for _, storages := range group.VersionedResourcesStorageMap {
			for _, storage := range storages {
				// Each resource builds the same table of the printers of all kinds.
				store := embeddedStore(storage)
				if store == nil {
					continue
				}
				if _, ok := store.TableConvertor.(printerstorage.TableConvertor); !ok {
					continue
				}
				if printers == nil {
					printers = store.TableConvertor
				}
				store.TableConvertor = printers
			}
		}
	}
}

// embeddedStore returns the generic store that most of upstream's storages embed,
// or nil. They have no common accessor for it.
func embeddedStore(storage rest.Storage) *genericregistry.Store {
	value := reflect.Indirect(reflect.ValueOf(storage))
	if value.Kind() != reflect.Struct {
		return nil
	}
	field := value.FieldByName("Store")
	if !field.IsValid() {
		return nil
	}
	store, _ := reflect.TypeAssert[*genericregistry.Store](field)
	return store
}

// shareParameters makes routes share the descriptions of their parameters, such as
// labelSelector, of which each has a dozen copies (1 MiB in all).
func shareParameters(container *restful.Container) {
	byName := map[string][]*restful.Parameter{}
	intern := func(p *restful.Parameter) *restful.Parameter {
		name := p.Data().Name
		for _, known := range byName[name] {
			if known.Data().Description == p.Data().Description && reflect.DeepEqual(known, p) {
				return known
			}
		}
		byName[name] = append(byName[name], p)
		return p
	}
	for _, service := range container.RegisteredWebServices() {
		for _, route := range service.Routes() {
			for i, p := range route.ParameterDocs {
				route.ParameterDocs[i] = intern(p)
			}
		}
	}
}
