package server

import "net/http"

// serveConfigz handles /configz, which shows the active configuration in upstream's format.
func (s *Server) serveConfigz(w http.ResponseWriter, _ *http.Request) {
	s.writeJSON(w, map[string]any{"kubeletconfig": s.cfg.Configuration})
}
