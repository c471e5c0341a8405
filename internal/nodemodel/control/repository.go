package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// SourceGit is the name of the manifest repository among the sources. The kubelet reports its static
// pods under the source "file".
const SourceGit = "git"

// A Repository describes the revisions of the manifest repository.
type Repository struct {
	Ref   string   `json:"ref"`
	Paths []string `json:"paths"`

	Applied  *Commit `json:"applied,omitempty"`  // nil until a commit has been accepted
	Rejected *Commit `json:"rejected,omitempty"` // nil unless the ref points to a rejected commit
}

// A Commit is an applied or rejected commit.
type Commit struct {
	Name    string    `json:"commit"`
	Subject string    `json:"subject,omitempty"`
	Since   time.Time `json:"since,omitzero"` // when it was accepted or rejected

	// Reason says in one line why the commit is rejected, and Problems lists all causes. For the applied
	// commit, Problems lists the errors in its files.
	Reason   string           `json:"reason,omitempty"`
	Problems []health.Problem `json:"faults,omitempty"`
}

// String returns the abbreviated name and the subject.
func (c Commit) String() string {
	name := c.Name[:min(len(c.Name), 12)]
	if c.Subject == "" {
		return name
	}
	return name + " (" + c.Subject + ")"
}

// FetchRepository makes the node poll its manifest repository, and returns when it has accepted or rejected
// the commit. confirm is empty, or a prefix of the name of a commit that is allowed to remove all objects.
func (c *Client) FetchRepository(ctx context.Context, confirm string) error {
	return c.request(ctx, "/repository/fetch?"+url.Values{"confirm": {confirm}}.Encode())
}

// ForgetRepository deletes the stored revision of a repository that is no longer configured.
func (c *Client) ForgetRepository(ctx context.Context) error {
	return c.request(ctx, "/repository/forget")
}

// request sends a request whose response is one Progress.
func (c *Client) request(ctx context.Context, path string) error {
	body, err := c.do(ctx, http.MethodPost, path)
	if err != nil {
		return err
	}
	defer body.Close()
	var p Progress
	if err := json.NewDecoder(body).Decode(&p); err != nil {
		return fmt.Errorf("read the node's response: %w", err)
	}
	if p.Error != "" {
		return errors.New(p.Error)
	}
	return nil
}

func (s *Server) fetchRepository(w http.ResponseWriter, r *http.Request) {
	respond(w, s.cfg.FetchRepository(r.Context(), r.FormValue("confirm")))
}

func (s *Server) forgetRepository(w http.ResponseWriter, r *http.Request) {
	respond(w, s.cfg.ForgetRepository(r.Context()))
}

// respond sends the outcome of a request. err may be nil.
func respond(w http.ResponseWriter, err error) {
	result := Progress{Done: true}
	if err != nil {
		result = Progress{Error: err.Error()}
	}
	_ = json.NewEncoder(w).Encode(result) // fails only if the client has disconnected
}
