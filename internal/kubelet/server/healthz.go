package server

import (
	"fmt"
	"net/http"
	"strings"
)

// serveHealth handles /healthz and /healthz/{check}. It logs the cause of a failure instead of
// returning it, because the health port is unauthenticated.
func (s *Server) serveHealth(w http.ResponseWriter, r *http.Request) {
	alwaysHealthy := func() error { return nil }
	// The check "log" always passes, because logging is unbuffered and cannot fall behind.
	checks := append([]Check{{"ping", alwaysHealthy}, {"log", alwaysHealthy}}, s.cfg.Checks...)
	if name := r.PathValue("check"); name != "" {
		checks = selectCheck(checks, name)
		if len(checks) == 0 {
			http.NotFound(w, r)
			return
		}
	}

	var report strings.Builder
	healthy := true
	for _, check := range checks {
		err := check.Err()
		s.checks.observe(check.Name, err)
		if err != nil {
			healthy = false
			s.log.Info("health check failed", "check", check.Name, "err", err)
			fmt.Fprintf(&report, "[-]%s failed: reason withheld\n", check.Name)
			continue
		}
		fmt.Fprintf(&report, "[+]%s ok\n", check.Name)
	}

	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	switch {
	case !healthy:
		w.WriteHeader(http.StatusInternalServerError)
		fmt.Fprintf(w, "%shealthz check failed\n", report.String())
	case r.URL.Query().Has("verbose"):
		fmt.Fprintf(w, "%shealthz check passed\n", report.String())
	default:
		fmt.Fprint(w, "ok")
	}
}

// selectCheck returns a list of only the check with that name, or nil.
func selectCheck(checks []Check, name string) []Check {
	for _, check := range checks {
		if check.Name == name {
			return []Check{check}
		}
	}
	return nil
}
