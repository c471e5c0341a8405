package control

import (
	"context"
	"net/http"
)

// ReplaceAdmin makes the node replace the administrator's certificate and revoke the earlier ones.
func (c *Client) ReplaceAdmin(ctx context.Context) error {
	body, err := c.do(ctx, http.MethodPost, "/replace-admin")
	if err != nil {
		return err
	}
	return body.Close()
}

func (s *Server) replaceAdmin(w http.ResponseWriter, _ *http.Request) {
	if err := s.cfg.ReplaceAdmin(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}
