package notifier

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// A Monitor is the outside service that receives the heartbeat.
type Monitor struct {
	URL      string
	Interval time.Duration
	// WantsState makes each heartbeat a POST request with the [State] as JSON, instead of a GET request.
	WantsState bool
	// Failures is how the service is notified that the node has errors. If it is empty, errors do not
	// change the URL.
	Failures nodeconfig.FailureForm
}

// NewMonitor returns the receiver of the heartbeat that the settings name.
func NewMonitor(n nodeconfig.Notifications) Monitor {
	return Monitor{URL: n.HeartbeatURL, Interval: n.HeartbeatIntervalOrDefault(), WantsState: n.HeartbeatState, Failures: n.HeartbeatFailures}
}

// A State is what a heartbeat says about its node. Its JSON keys are a public interface. It has no
// names of objects and no messages.
type State struct {
	Node    string `json:"node"`
	Version string `json:"version"`
	Ready   bool   `json:"ready"`
	// Manifests is the applied commit of the manifest repository, or else a digest of the manifest directory's documents.
	Manifests        string        `json:"manifestRevision,omitempty"`
	Errors           []health.Code `json:"errors"`
	Warnings         []health.Code `json:"warnings"`
	BackupAgeSeconds *int64        `json:"backupAgeSeconds,omitempty"`
	// Test marks the heartbeat of "holdfast notify test", which knows only the node's name and version.
	Test bool `json:"test,omitempty"`
}

// SetLastBackup sets the age of the last good backup, unless there was none.
func (s *State) SetLastBackup(last time.Time) {
	if !last.IsZero() {
		s.BackupAgeSeconds = new(int64(time.Since(last).Seconds()))
	}
}

func (s *State) isFailing() bool { return len(s.Errors) > 0 }

// Beat sends one heartbeat. The error contains none of the URL's credentials.
func (m Monitor) Beat(ctx context.Context, state State) error {
	ctx, cancel := context.WithTimeout(ctx, min(requestTimeout, m.Interval/2))
	defer cancel()
	if err := m.beat(ctx, state); err != nil {
		return errors.New(redact(err.Error(), m.URL))
	}
	return nil
}

func (m Monitor) beat(ctx context.Context, state State) error {
	request, err := m.newRequest(ctx, state)
	if err != nil {
		return err
	}
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return checkResponse(request, response)
}

// checkResponse returns an error if a response shows that the service has not counted the heartbeat.
func checkResponse(request *http.Request, response *http.Response) error {
	if response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("the server responds with status %d", response.StatusCode)
	}
	if response.Request.Method != request.Method {
		return errors.New("the server redirects the request, which drops the node's state: use the final address")
	}

	const sniffLength = 512 // http.DetectContentType reads no more.
	body, err := io.ReadAll(io.LimitReader(response.Body, sniffLength))
	if err != nil {
		return fmt.Errorf("read the response: %w", err)
	}
	isRedirected := response.Request.Response != nil
	if isRedirected && strings.HasPrefix(http.DetectContentType(body), "text/html") {
		return errors.New("the server redirects the request to a web page: use an address that needs no login")
	}

	// Healthchecks responds with status 200 to these requests too.
	switch string(bytes.TrimSpace(body)) {
	case "OK (not found)":
		return errors.New("the service has no check with this URL")
	case "OK (rate limited)":
		return errors.New("the service ignores the request because of its rate limit: raise notifications.heartbeatInterval")
	default:
		return nil
	}
}

func (m Monitor) newRequest(ctx context.Context, state State) (*http.Request, error) {
	u, err := url.Parse(m.URL)
	if err != nil {
		return nil, err
	}
	if state.isFailing() {
		u = urlOfFailure(m.Failures, u, state.Errors)
	}
	if !m.WantsState {
		return http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	}

	// Readers should get empty lists, not null.
	state.Errors = append([]health.Code{}, state.Errors...)
	state.Warnings = append([]health.Code{}, state.Warnings...)
	body, err := json.Marshal(state)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, u.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	return request, nil
}

func urlOfFailure(f nodeconfig.FailureForm, u *url.URL, codes []health.Code) *url.URL {
	switch f {
	case nodeconfig.Healthchecks:
		return u.JoinPath("fail")
	case nodeconfig.UptimeKuma:
		var names []string
		for _, code := range codes {
			names = append(names, string(code))
		}
		query := u.Query()
		query.Set("status", "down")
		query.Set("msg", strings.Join(names, ", "))
		down := *u
		down.RawQuery = query.Encode()
		return &down
	default:
		return u
	}
}
