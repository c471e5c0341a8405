// Package restserver is storage for a restic repository, in memory.
package restserver

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"
)

// A Server speaks restic's REST protocol, and like "rest-server --append-only" deletes only locks. The zero
// value is empty, and is safe for concurrent use.
type Server struct {
	mu    sync.Mutex
	files map[string][]byte
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the client has disconnected
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.files == nil {
		s.files = map[string][]byte{}
	}
	path := r.URL.Path
	content, exists := s.files[path]
	switch {
	case r.Method == http.MethodPost && !exists:
		s.files[path] = body
	case r.Method == http.MethodDelete && strings.HasPrefix(path, "/locks/"):
		delete(s.files, path)
	case r.Method == http.MethodPost, r.Method == http.MethodDelete:
		w.WriteHeader(http.StatusForbidden)
	case strings.HasSuffix(path, "/"):
		list := []map[string]any{}
		for name, content := range s.files {
			if name, ok := strings.CutPrefix(name, path); ok {
				list = append(list, map[string]any{"name": name, "size": len(content)})
			}
		}
		w.Header().Set("Content-Type", "application/vnd.x.restic.rest.v2")
		_ = json.NewEncoder(w).Encode(list) // restic reports a short response
	case exists:
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}
