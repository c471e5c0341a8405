package serving

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"
)

// A Check is one named check of a probe.
type Check struct {
	Name string
	// Err returns the check's result. The error is shown to unauthenticated clients, so it must not
	// contain secrets. If Err is nil, the check always passes and exists only to match upstream.
	Err func() error
}

func (c Check) run() error {
	if c.Err == nil {
		return nil
	}
	return c.Err()
}

func (s *Server) allProbes() map[string][]Check {
	// Tools compare the verbose text with upstream's.
	common := []Check{{Name: "ping"}, {Name: "log"}, {Name: "poststarthook/max-in-flight-filter"}, {Name: "poststarthook/storage-object-count-tracker-hook"}}
	shutdown := Check{"shutdown", func() error {
		if s.stopping.Load() {
			return errors.New("process is shutting down")
		}
		return nil
	}}
	return map[string][]Check{
		"healthz": slices.Concat(common, s.cfg.Healthy),
		"livez":   slices.Concat(common, s.cfg.Live),
		"readyz":  slices.Concat(common, s.cfg.Ready, []Check{shutdown}),
	}
}

// serveProbe serves /PROBE and /PROBE/CHECK, and reports whether r was for one of them. Probes skip
// authorization, because liveness must not depend on the cluster's API server.
func (s *Server) serveProbe(w http.ResponseWriter, r *http.Request) bool {
	probe, name, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	checks, ok := s.probes[probe]
	if !ok {
		return false
	}

	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if name != "" {
		serveCheck(w, r, checks, name)
		return true
	}

	switch report, passed := runChecks(checks, r.URL.Query()["exclude"]); {
	case !passed:
		http.Error(w, report+probe+" check failed", http.StatusInternalServerError)
	case r.URL.Query().Has("verbose"):
		fmt.Fprintf(w, "%s%s check passed\n", report, probe)
	default:
		fmt.Fprint(w, "ok")
	}
	return true
}

func serveCheck(w http.ResponseWriter, r *http.Request, checks []Check, name string) {
	i := slices.IndexFunc(checks, func(c Check) bool { return c.Name == name })
	if i < 0 {
		http.NotFound(w, r)
		return
	}
	if err := checks[i].run(); err != nil {
		http.Error(w, "internal server error: "+err.Error(), http.StatusInternalServerError)
		return
	}
	fmt.Fprint(w, "ok")
}

// runChecks formats results as upstream does, but includes the reason for a failure, which upstream
// withholds.
func runChecks(checks []Check, exclude []string) (report string, passed bool) {
	var text strings.Builder
	excluded := sets.New(exclude...)
	passed = true
	for _, check := range checks {
		if excluded.Has(check.Name) {
			excluded.Delete(check.Name)
			fmt.Fprintf(&text, "[+]%s excluded: ok\n", check.Name)
		} else if err := check.run(); err != nil {
			passed = false
			fmt.Fprintf(&text, "[-]%s failed: %v\n", check.Name, err)
		} else {
			fmt.Fprintf(&text, "[+]%s ok\n", check.Name)
		}
	}

	if unknown := sets.List(excluded); len(unknown) > 0 {
		for i, name := range unknown {
			unknown[i] = strconv.Quote(name)
		}
		fmt.Fprintf(&text, "warn: some health checks cannot be excluded: no matches for %s\n", strings.Join(unknown, ","))
	}
	return text.String(), passed
}
