package control

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
)

// StaticHostVolumes returns the hostPath volumes of the static pods, as they are in the owner's manifests. Static
// pods belong to no application, and a user of the API can edit their mirror pods.
func (c *Client) StaticHostVolumes(ctx context.Context) ([]hostvolume.Volume, error) {
	body, err := c.do(ctx, http.MethodGet, "/static-host-volumes")
	if err != nil {
		return nil, err
	}
	defer body.Close()

	var volumes []hostvolume.Volume
	if err := json.NewDecoder(body).Decode(&volumes); err != nil {
		return nil, fmt.Errorf("read the volumes of the static pods: %w", err)
	}
	return volumes, nil
}

func (s *Server) staticHostVolumes(w http.ResponseWriter, _ *http.Request) {
	volumes, err := s.cfg.StaticHostVolumes()
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(volumes) // fails only if the client has disconnected
}
