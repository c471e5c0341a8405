package control

import (
	"context"
	"net/http"
	"net/url"
)

// ImagesLoaded notifies the node that the runtime has new images with these fully qualified names.
func (c *Client) ImagesLoaded(ctx context.Context, refs []string) error {
	body, err := c.do(ctx, http.MethodPost, "/images?"+url.Values{"ref": refs}.Encode())
	if err != nil {
		return err
	}
	return body.Close()
}

func (s *Server) imagesLoaded(_ http.ResponseWriter, r *http.Request) {
	s.cfg.ImagesLoaded(r.URL.Query()["ref"])
}
