package server

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// processChecks pass while the process serves requests. Logging is unbuffered, so "log" cannot fall behind.
func processChecks() []Check {
	alwaysHealthy := func() error { return nil }
	return []Check{{"ping", alwaysHealthy}, {"log", alwaysHealthy}}
}

// serveLiveness handles /healthz on the health port. As upstream, it shows only that the process lives, because
// monitors restart a kubelet that fails it.
func (s *Server) serveLiveness(w http.ResponseWriter, r *http.Request) {
	s.runChecks(w, r, processChecks())
}

// serveHealth handles /healthz on the other ports.
func (s *Server) serveHealth(w http.ResponseWriter, r *http.Request) {
	s.runChecks(w, r, slices.Concat(processChecks(), s.cfg.Checks))
}

// serveCheck handles /healthz/{check} on every port.
func (s *Server) serveCheck(w http.ResponseWriter, r *http.Request) {
	for _, check := range slices.Concat(processChecks(), s.cfg.Checks, s.cfg.ExtraChecks) {
		if check.Name == r.PathValue("check") {
			s.runChecks(w, r, []Check{check})
			return
		}
	}
	http.NotFound(w, r)
}

// runChecks responds with the result of the checks that the request does not exclude. It logs the cause of a
// failure instead of returning it, because the health port is unauthenticated.
func (s *Server) runChecks(w http.ResponseWriter, r *http.Request, checks []Check) {
	var report strings.Builder
	healthy := true
	for _, check := range checks {
		if slices.Contains(r.URL.Query()["exclude"], check.Name) {
			fmt.Fprintf(&report, "[+]%s excluded: ok\n", check.Name)
			continue
		}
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
