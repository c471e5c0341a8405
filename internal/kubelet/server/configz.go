package server

import (
	"context"
	"net/http"
	"time"
)

// driverTimeout limits how long /configz waits for the runtime. It then shows the configured cgroup driver.
const driverTimeout = 2 * time.Second

// serveConfigz handles /configz, which shows the active configuration in upstream's format.
func (s *Server) serveConfigz(w http.ResponseWriter, r *http.Request) {
	active := *s.cfg.Configuration
	if s.cfg.CgroupDriver != nil {
		ctx, cancel := context.WithTimeout(r.Context(), driverTimeout)
		defer cancel()
		if driver, err := s.cfg.CgroupDriver(ctx); err == nil {
			active.CgroupDriver = driver
		}
	}
	s.writeJSON(w, map[string]any{"kubeletconfig": &active})
}
