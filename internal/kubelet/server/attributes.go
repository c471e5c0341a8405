package server

import (
	"net/http"
	"strings"
)

// verbs maps HTTP methods to API verbs. Other methods get the empty verb.
var verbs = map[string]string{
	http.MethodPost:   "create",
	http.MethodGet:    "get",
	http.MethodPut:    "update",
	http.MethodPatch:  "patch",
	http.MethodDelete: "delete",
}

// subresources lists, for each path prefix, the Node subresources that grant access; any one is
// enough. Unlisted paths require proxy.
var subresources = []struct {
	path  string
	anyOf []string
}{
	{"/stats", []string{"stats"}},
	{"/metrics", []string{"metrics"}},
	{"/logs", []string{"log"}},
	{"/checkpoint", []string{"checkpoint"}},
	{"/statusz", []string{"statusz"}},
	{"/flagz", []string{"configz"}},
	{"/pods", []string{"pods", "proxy"}},
	{"/runningpods", []string{"pods", "proxy"}},
	{"/allocatedPods", []string{"pods", "proxy"}},
	{"/healthz", []string{"healthz", "proxy"}},
	{"/configz", []string{"configz", "proxy"}},
}

// attributes returns the authorization attributes of a request, like the upstream kubelet's
// GetRequestAttributes: the verb, and the Node subresources of which any one grants access.
func attributes(method, path string) (verb string, anyOf []string) {
	for _, row := range subresources {
		if path == row.path || strings.HasPrefix(path, row.path+"/") {
			return verbs[method], row.anyOf
		}
	}
	return verbs[method], []string{"proxy"}
}
