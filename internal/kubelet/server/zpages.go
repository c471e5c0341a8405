package server

import (
	"fmt"
	"maps"
	"mime"
	"net/http"
	goruntime "runtime"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/version"
)

// The z-pages are debugging pages, served as text or, on request, as API objects.
const (
	component = "kubelet"
	pageGroup = "config.k8s.io"
	pageText  = `
%s %s
Warning: This endpoint is not meant to be machine parseable, has no formatting compatibility guarantees and is for debugging purposes only.
`
)

// pageHead returns the common fields of a page's API object.
func pageHead(kind, ver string) map[string]any {
	return map[string]any{"kind": kind, "apiVersion": pageGroup + "/" + ver, "metadata": map[string]any{"name": component}}
}

// serveFlagz handles /flagz, which shows the active flags.
func (s *Server) serveFlagz(w http.ResponseWriter, r *http.Request) {
	s.servePage(w, r, "Flagz", func(text *strings.Builder) {
		for _, name := range slices.Sorted(maps.Keys(s.cfg.Flags)) {
			fmt.Fprintf(text, "%s=%s\n", name, s.cfg.Flags[name])
		}
	}, func(object map[string]any) { object["flags"] = s.cfg.Flags })
}

// serveStatusz handles /statusz, which shows versions, uptime and served paths.
func (s *Server) serveStatusz(w http.ResponseWriter, r *http.Request) {
	up := time.Since(s.startTime)
	paths := s.paths()
	s.servePage(w, r, "Statusz", func(text *strings.Builder) {
		seconds := int64(up.Seconds())
		fmt.Fprintf(text, "Started: %s\nUp: %d hr %02d min %02d sec\nGo version: %s\nBinary version: %s\nPaths: %s\n",
			s.startTime.Format(time.UnixDate), seconds/3600, seconds/60%60, seconds%60, goruntime.Version(), version.Kubernetes, strings.Join(paths, " "))
	}, func(object map[string]any) {
		object["startTime"] = s.startTime.UTC().Format(time.RFC3339)
		object["uptimeSeconds"] = int64(up.Seconds())
		object["goVersion"] = goruntime.Version()
		object["binaryVersion"] = strings.TrimPrefix(version.Kubernetes, "v")
		object["paths"] = paths
	})
}

// paths returns the first element of every served path.
func (s *Server) paths() []string {
	var paths []string
	for _, r := range s.routes(s.authenticatedRoutes()) {
		first, _, _ := strings.Cut(r.pattern[1:], "/")
		paths = append(paths, "/"+first)
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// servePage responds in the format that the client accepts. writeText writes the page as text, and
// addFields adds the page's fields to its API object.
func (s *Server) servePage(w http.ResponseWriter, r *http.Request, kind string, writeText func(*strings.Builder), addFields func(map[string]any)) {
	ver, asText, ok := acceptedPage(r.Header.Get("Accept"), kind)
	switch {
	case !ok:
		http.Error(w, fmt.Sprintf("only the following media types are accepted: text/plain, application/json;as=%s;v=v1beta1;g=%s", kind, pageGroup), http.StatusNotAcceptable)
	case asText:
		var page strings.Builder
		fmt.Fprintf(&page, pageText, component, strings.ToLower(kind))
		writeText(&page)
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprint(w, page.String())
	default:
		if ver == "v1alpha1" {
			w.Header().Set("Warning", fmt.Sprintf(`299 - "This version of the %s endpoint is deprecated. Please use a newer version."`, strings.ToLower(kind)))
		}
		object := pageHead(kind, ver)
		addFields(object)
		s.writeJSON(w, object)
	}
}

// acceptedPage returns the first format in an Accept header that the page supports.
func acceptedPage(accept, kind string) (ver string, text, ok bool) {
	if strings.TrimSpace(accept) == "" {
		return "", true, true
	}
	for clause := range strings.SplitSeq(accept, ",") {
		media, params, err := mime.ParseMediaType(strings.TrimSpace(clause))
		if err != nil {
			continue
		}
		switch media {
		case "text/plain", "text/*", "*/*":
			return "", true, true
		case "application/json":
			knownVersion := params["v"] == "v1beta1" || params["v"] == "v1alpha1"
			if params["as"] == kind && params["g"] == pageGroup && knownVersion {
				return params["v"], false, true
			}
		}
	}
	return "", false, false
}
