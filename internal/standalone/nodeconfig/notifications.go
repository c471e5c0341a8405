package nodeconfig

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// Notifications configures how the node tells its owner of problems. By default it sends nothing.
type Notifications struct {
	// URLs name the services that receive a message when a problem begins or ends, such as
	// ntfy://ntfy.sh/TOPIC.
	URLs []string `json:"urls,omitempty"`
	// ErrorsOnly leaves warnings out.
	ErrorsOnly bool `json:"errorsOnly,omitempty"`
	// HeartbeatURL is an HTTP URL that the node requests every five minutes.
	HeartbeatURL string `json:"heartbeatURL,omitempty"`
}

// IsSet reports whether anything is to be sent.
func (n Notifications) IsSet() bool { return len(n.URLs) > 0 || n.HeartbeatURL != "" }

// validate returns all errors. They quote no URL, since it holds credentials.
func (n Notifications) validate() error {
	var errs []error
	for i, text := range n.URLs {
		u, err := url.Parse(text)
		switch {
		case err != nil || !strings.Contains(text, "://"):
			errs = append(errs, fmt.Errorf("notifications.urls[%d]: want a URL such as ntfy://ntfy.sh/TOPIC, with special characters percent-encoded", i))
		case u.Scheme == "http" || u.Scheme == "https":
			errs = append(errs, fmt.Errorf("notifications.urls[%d]: the scheme must name a service: for a webhook, write generic+%s://", i, u.Scheme))
		case slices.Contains(n.URLs[:i], text):
			errs = append(errs, fmt.Errorf("notifications.urls[%d]: the URL is listed twice", i))
		}
	}
	if u, err := url.Parse(n.HeartbeatURL); n.HeartbeatURL != "" && (err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https") {
		errs = append(errs, errors.New("notifications.heartbeatURL: want an http:// or https:// URL"))
	}
	if n.ErrorsOnly && len(n.URLs) == 0 {
		errs = append(errs, errors.New("notifications.errorsOnly has no effect without notifications.urls"))
	}
	return errors.Join(errs...)
}
