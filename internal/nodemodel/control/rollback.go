package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
)

type rollbackResult struct {
	RolledBack bool   `json:"rolledBack"`
	Error      string `json:"error,omitempty"`
}

// Rollback returns a file, named relative to the manifest directory, to its last good version. It
// reports false if that version is the active one.
func (c *Client) Rollback(ctx context.Context, file string) (bool, error) {
	body, err := c.do(ctx, http.MethodPost, "/rollback?"+url.Values{"file": {file}}.Encode())
	if err != nil {
		return false, err
	}
	defer body.Close()
	var result rollbackResult
	if err := json.NewDecoder(body).Decode(&result); err != nil {
		return false, fmt.Errorf("read the node's response: %w", err)
	}
	if result.Error != "" {
		return false, errors.New(result.Error)
	}
	return result.RolledBack, nil
}

func (s *Server) rollback(w http.ResponseWriter, r *http.Request) {
	rolledBack, err := s.cfg.Rollback(r.Context(), r.FormValue("file"))
	result := rollbackResult{RolledBack: rolledBack}
	if err != nil {
		result.Error = err.Error()
	}
	_ = json.NewEncoder(w).Encode(result) // fails only if the client has disconnected
}
