package prober

import (
	"context"
	"errors"
	"fmt"
	"io"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podconn"
)

// probeHTTP runs an HTTP probe, which succeeds on a 2xx or 3xx status.
func (h *Handler) probeHTTP(ctx context.Context, action *v1.HTTPGetAction, c *v1.Container, podIP string) (bool, string, error) {
	req, err := podconn.NewRequest(ctx, action, c, podIP, purpose)
	if err != nil {
		return false, "", err
	}
	resp, err := h.http.Do(req, action.Protocol)
	if err != nil {
		if errors.Is(ctx.Err(), context.Canceled) {
			return false, "", ctx.Err()
		}
		return false, err.Error(), nil // no response is a failure, not an error
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxOutput))
	if err != nil {
		return false, "", err
	}

	switch {
	case resp.StatusCode < 200 || resp.StatusCode >= 400:
		// Omit the body: readers of events may not be allowed to see it
		// (kubernetes/kubernetes#99425).
		return false, fmt.Sprintf("HTTP probe failed with statuscode: %d", resp.StatusCode), nil
	case resp.StatusCode >= 300:
		return true, fmt.Sprintf("Probe terminated redirects, Response body: %s", body), nil
	default:
		return true, "", nil
	}
}
