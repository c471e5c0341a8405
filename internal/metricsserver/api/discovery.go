package api

import (
	"net/http"
	"strings"

	apidiscoveryv2 "k8s.io/api/apidiscovery/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/respond"
)

// advertisedVerbs returns the verbs of every resource in discovery. It omits watch even where that is served.
// Argo CD caches every resource that advertises list and watch. It would receive an event for each pod at each
// scrape, and keep the collection of Summaries running. kubectl and informers watch without checking the verbs.
func advertisedVerbs() []string { return []string{"get", "list"} }

// servedVerbs returns the verbs that the resources of a group accept.
func servedVerbs(group string) []string {
	// As upstream, metrics.k8s.io cannot be watched.
	if group == metricsGroup {
		return []string{"get", "list"}
	}
	return []string{"get", "list", "watch"}
}

// Discovery describes the groups, each with its preferred version first.
func (h *Handler) Discovery() []apidiscoveryv2.APIGroupDiscovery {
	var groups []apidiscoveryv2.APIGroupDiscovery
	for i, v := range h.versions {
		version := apidiscoveryv2.APIVersionDiscovery{Version: v.Version, Freshness: apidiscoveryv2.DiscoveryFreshnessCurrent}
		for _, r := range v.resources {
			scope := apidiscoveryv2.ScopeCluster
			if r.namespaced {
				scope = apidiscoveryv2.ScopeNamespace
			}
			version.Resources = append(version.Resources, apidiscoveryv2.APIResourceDiscovery{
				Resource: r.name, Scope: scope, Verbs: advertisedVerbs(),
				ResponseKind: &metav1.GroupVersionKind{Group: v.Group, Version: v.Version, Kind: r.kind},
			})
		}
		if i == 0 || h.versions[i-1].Group != v.Group {
			groups = append(groups, apidiscoveryv2.APIGroupDiscovery{ObjectMeta: metav1.ObjectMeta{Name: v.Group}})
		}
		group := &groups[len(groups)-1]
		group.Versions = append(group.Versions, version)
	}
	return groups
}

// Groups returns Discovery in the legacy, unaggregated form.
func (h *Handler) Groups() []metav1.APIGroup {
	var groups []metav1.APIGroup
	for _, g := range h.Discovery() {
		group := metav1.APIGroup{Name: g.Name}
		for _, v := range g.Versions {
			group.Versions = append(group.Versions, metav1.GroupVersionForDiscovery{GroupVersion: g.Name + "/" + v.Version, Version: v.Version})
		}
		group.PreferredVersion = group.Versions[0]
		groups = append(groups, group)
	}
	return groups
}

// serveDiscovery must not depend on any data, because the cluster cannot delete namespaces while
// discovery fails.
func (h *Handler) serveDiscovery(w http.ResponseWriter, r *http.Request) error {
	path := strings.TrimSuffix(r.URL.Path, "/")
	document := h.discoveryDocument(path)
	if document == nil {
		return respond.Generic(http.StatusNotFound)
	}
	if r.Method != http.MethodGet {
		return respond.Generic(http.StatusMethodNotAllowed)
	}

	aggregated := apidiscoveryv2.SchemeGroupVersion.WithKind("APIGroupDiscoveryList")
	f, err := respond.Negotiate(r, func(f respond.Format) bool {
		if respond.Plain(f) {
			return true
		}
		return path == "/apis" && f.As == aggregated
	})
	if err != nil {
		return err
	}
	if f.As == aggregated {
		document = &apidiscoveryv2.APIGroupDiscoveryList{Items: h.Discovery()}
		document.GetObjectKind().SetGroupVersionKind(aggregated)
		return respond.Cacheable(w, r, f, document)
	}
	respond.Object(w, f, http.StatusOK, document)
	return nil
}

// discoveryDocument returns the unaggregated discovery document at path, or nil if there is none.
func (h *Handler) discoveryDocument(path string) respond.Message {
	if path == "/apis" {
		return &metav1.APIGroupList{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "APIGroupList"}, Groups: h.Groups()}
	}
	for _, group := range h.Groups() {
		if path == "/apis/"+group.Name {
			group.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "APIGroup"}
			return &group
		}
	}
	for _, v := range h.versions {
		if path == "/apis/"+v.String() {
			list := &metav1.APIResourceList{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "APIResourceList"}, GroupVersion: v.String()}
			for _, r := range v.resources {
				list.APIResources = append(list.APIResources, metav1.APIResource{Name: r.name, Namespaced: r.namespaced, Kind: r.kind, Verbs: advertisedVerbs()})
			}
			return list
		}
	}
	return nil
}
