package control

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/url"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// An ApplicationList is the state of all applications at one time.
type ApplicationList struct {
	// Version is an opaque value that changes with Items.
	Version string        `json:"version"`
	Items   []Application `json:"items"`
}

type applicationReporter interface {
	// Applications returns the last reported state. It never blocks.
	Applications() []Application
	// NextReport returns a channel that is closed after the next report, which may change nothing.
	NextReport() <-chan struct{}
}

// WatchApplications returns the applications as soon as their version differs from the given one, so at once
// for "". Unlike [Client.Applications], it causes no scan of the sources. A remote client polls, so it may
// return the given version again.
func (c *Client) WatchApplications(ctx context.Context, version string) (ApplicationList, error) {
	if c.remote != nil && version != "" {
		retry.Sleep(ctx, remoteWatchInterval)
	}
	return callApplications[ApplicationList](ctx, c, "watch", url.Values{"version": {version}})
}

func (s *Server) watchApplications(ctx context.Context, apps applicationReporter, known string) (ApplicationList, error) {
	for {
		reported := apps.NextReport() // before the read, so that no change is missed
		items := apps.Applications()
		encoded, err := json.Marshal(items)
		if err != nil {
			return ApplicationList{}, err
		}
		if version := fmt.Sprintf("%x", sha256.Sum256(encoded)); version != known {
			return ApplicationList{Version: version, Items: items}, nil
		}

		select {
		case <-reported:
		case <-s.closing:
			return ApplicationList{}, ErrNotRunning
		case <-ctx.Done():
			return ApplicationList{}, ctx.Err()
		}
	}
}
