package clusterexport

import (
	"context"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/pager"
)

// A Client accesses the API of the node.
type Client struct {
	discovery *discovery.DiscoveryClient
	objects   *dynamic.DynamicClient
}

// NewClient returns a client with the credentials of config, which must be an administrator's.
func NewClient(config *rest.Config) (*Client, error) {
	config = rest.CopyConfig(config)
	config.QPS = -1
	config.WarningHandler = rest.NoWarnings{}
	groups, err := discovery.NewDiscoveryClientForConfig(config)
	if err != nil {
		return nil, fmt.Errorf("create the API client: %w", err)
	}
	objects, err := dynamic.NewForConfig(config)
	if err != nil {
		return nil, fmt.Errorf("create the API client: %w", err)
	}
	return &Client{discovery: groups, objects: objects}, nil
}

// Read returns the objects in the node's store. Custom resources are in their storage version, which
// a cluster accepts before their conversion webhook runs.
func (c *Client) Read(ctx context.Context) ([]*object, error) {
	crds, err := c.list(ctx, schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"})
	if err != nil {
		return nil, err
	}
	services, err := c.list(ctx, schema.GroupVersionResource{Group: "apiregistration.k8s.io", Version: "v1", Resource: "apiservices"})
	if err != nil {
		return nil, err
	}
	resources, err := c.storedResources(services)
	if err != nil {
		return nil, err
	}
	for _, crd := range crds {
		resource := schema.GroupResource{Group: field(crd, "spec", "group"), Resource: field(crd, "spec", "names", "plural")}
		if version := servedStorageVersion(crd); version != "" {
			resources[resource] = version
		}
	}

	var all []*object
	for resource, version := range resources {
		objects, err := c.list(ctx, resource.WithVersion(version))
		if err != nil {
			return nil, err
		}
		all = append(all, objects...)
	}
	return all, nil
}

// storedResources returns the preferred version of each resource that may have objects to export. An
// aggregated API server stores its objects itself, so it need not be available.
func (c *Client) storedResources(apiServices []*object) (map[schema.GroupResource]string, error) {
	aggregated := func(gv schema.GroupVersion) bool {
		return slices.ContainsFunc(apiServices, func(s *object) bool {
			return s.GetName() == gv.Version+"."+gv.Group && has(s, "spec", "service")
		})
	}

	lists, err := c.discovery.ServerPreferredResources()
	failed, partial := discovery.GroupDiscoveryFailedErrorGroups(err)
	if err != nil && !partial {
		return nil, fmt.Errorf("discover the API's resources: %w", err)
	}
	for gv, err := range failed {
		if !aggregated(gv) {
			return nil, fmt.Errorf("discover the resources of %s: %w", gv, err)
		}
	}

	resources := map[schema.GroupResource]string{}
	for _, list := range lists {
		gv, err := schema.ParseGroupVersion(list.GroupVersion)
		if err != nil {
			return nil, fmt.Errorf("discover the API's resources: %w", err)
		}
		for _, r := range list.APIResources {
			isSubresource := strings.Contains(r.Name, "/")
			isStored := slices.Contains(r.Verbs, "list") && slices.Contains(r.Verbs, "create") && !isSubresource
			kind := gv.WithKind(r.Kind).GroupKind().String()
			if isStored && !aggregated(gv) && !isRuntimeState(kind) {
				resources[gv.WithResource(r.Name).GroupResource()] = gv.Version
			}
		}
	}
	return resources, nil
}

// servedStorageVersion returns the version in which the objects of a CustomResourceDefinition are stored.
// It returns "" if the API does not serve that version.
func servedStorageVersion(crd *object) (name string) {
	established := slices.ContainsFunc(items(crd, "status", "conditions"), func(c map[string]any) bool {
		return c["type"] == "Established" && c["status"] == "True"
	})
	for _, version := range items(crd, "spec", "versions") {
		if established && version["storage"] == true && version["served"] == true {
			name, _ = version["name"].(string)
		}
	}
	return name
}

func (c *Client) list(ctx context.Context, resource schema.GroupVersionResource) (objects []*object, _ error) {
	pages := pager.New(func(ctx context.Context, opts metav1.ListOptions) (runtime.Object, error) {
		return c.objects.Resource(resource).List(ctx, opts)
	})
	err := pages.EachListItem(ctx, metav1.ListOptions{}, func(item runtime.Object) error {
		obj, ok := item.(*object)
		if !ok {
			return fmt.Errorf("unexpected item of type %T", item)
		}
		objects = append(objects, obj)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", resource.GroupResource(), err)
	}
	return objects, nil
}
