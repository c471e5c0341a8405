// Package controlsocket connects CLI commands to the provisioner on their node: HTTP over a Unix
// socket that only its owner can open. The metrics port is reachable from the cluster, so it must
// not accept wipe requests.
package controlsocket

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"syscall"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

type provisioner interface {
	Entries() []lifecycle.Status
	EmptyClasses() []lifecycle.Status
	Warnings() []string
	Wipe(ctx context.Context, path string) error
	Assign(ctx context.Context, path, claim string) error
	Undelete(ctx context.Context, u lifecycle.Undeletion) (outcome string, _ error)
	Takeover(ctx context.Context, hostDir string) error
}

// Listen opens the socket, replacing a stale one left by a crash.
func Listen(ctx context.Context, path string) (net.Listener, error) {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSocket {
		if conn, err := dial(ctx, path); err == nil {
			conn.Close()
		} else if errors.Is(err, syscall.ECONNREFUSED) {
			_ = os.Remove(path) // if removal fails, Listen reports the error
		}
	}
	// The file inherits the mode that the socket has when it is bound.
	private := func(_, _ string, conn syscall.RawConn) error {
		var chmodErr error
		err := conn.Control(func(fd uintptr) { chmodErr = syscall.Fchmod(int(fd), 0o600) })
		return errors.Join(err, chmodErr)
	}
	return (&net.ListenConfig{Control: private}).Listen(ctx, "unix", path)
}

func dial(ctx context.Context, path string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", path)
}

// Handler serves the requests of a [Client].
func Handler(p provisioner) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /entries", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(p.Entries()) // fails only if the client has disconnected
	})
	mux.HandleFunc("GET /empty-classes", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(p.EmptyClasses())
	})
	mux.HandleFunc("GET /warnings", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(p.Warnings())
	})
	mux.HandleFunc("POST /wipe", func(w http.ResponseWriter, r *http.Request) {
		if err := p.Wipe(r.Context(), r.URL.Query().Get("path")); err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	})
	mux.HandleFunc("POST /assign", func(w http.ResponseWriter, r *http.Request) {
		if err := p.Assign(r.Context(), r.URL.Query().Get("path"), r.URL.Query().Get("claim")); err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	})
	mux.HandleFunc("POST /undelete", func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		outcome, err := p.Undelete(r.Context(), lifecycle.Undeletion{
			Path:    query.Get("path"),
			Claim:   query.Get("claim"),
			Replace: query.Get("replace") == "true",
		})
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		_ = json.NewEncoder(w).Encode(outcome)
	})
	mux.HandleFunc("POST /takeover", func(w http.ResponseWriter, r *http.Request) {
		if err := p.Takeover(r.Context(), r.URL.Query().Get("path")); err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	})
	return mux
}

// A Client calls the provisioner that listens on Socket.
type Client struct{ Socket string }

// Entries returns the status of every volume.
func (c Client) Entries(ctx context.Context) (entries []lifecycle.Status, err error) {
	body, err := c.do(ctx, http.MethodGet, "/entries")
	if err == nil {
		err = json.Unmarshal(body, &entries)
	}
	return entries, err
}

// EmptyClasses returns a status for each discovery directory that has no entry of its class.
func (c Client) EmptyClasses(ctx context.Context) (empty []lifecycle.Status, err error) {
	body, err := c.do(ctx, http.MethodGet, "/empty-classes")
	if err == nil {
		err = json.Unmarshal(body, &empty)
	}
	return empty, err
}

// Warnings returns the problems of the installation that concern no single entry.
func (c Client) Warnings(ctx context.Context) (warnings []string, err error) {
	body, err := c.do(ctx, http.MethodGet, "/warnings")
	if err == nil {
		err = json.Unmarshal(body, &warnings)
	}
	return warnings, err
}

// Wipe requests the wipe of the volume at a host path, as Entries reports it.
func (c Client) Wipe(ctx context.Context, path string) error {
	_, err := c.do(ctx, http.MethodPost, "/wipe?path="+url.QueryEscape(path))
	return err
}

// Assign gives the claim NAMESPACE/NAME the volume at a host path.
func (c Client) Assign(ctx context.Context, path, claim string) error {
	_, err := c.do(ctx, http.MethodPost, "/assign?"+url.Values{"path": {path}, "claim": {claim}}.Encode())
	return err
}

// Undelete takes a directory volume out of the trash, and describes the outcome.
func (c Client) Undelete(ctx context.Context, u lifecycle.Undeletion) (outcome string, err error) {
	query := url.Values{"path": {u.Path}, "claim": {u.Claim}, "replace": {strconv.FormatBool(u.Replace)}}
	body, err := c.do(ctx, http.MethodPost, "/undelete?"+query.Encode())
	if err == nil {
		err = json.Unmarshal(body, &outcome)
	}
	return outcome, err
}

// Takeover makes the node the owner of the held pool at hostDir. A pool is the directory that
// contains the volumes of a directory class.
func (c Client) Takeover(ctx context.Context, hostDir string) error {
	_, err := c.do(ctx, http.MethodPost, "/takeover?path="+url.QueryEscape(hostDir))
	return err
}

func (c Client) do(ctx context.Context, method, target string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://provisioner"+target, nil)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx, c.Socket) },
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf(`reach the provisioner (in a cluster, run the command in the provisioner's pod on the node: "%s COMMAND"): %w`,
			lifecycle.CommandInPod("", ""), err)
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		return nil, errors.New(string(bytes.TrimSpace(body)))
	}
	return body, err
}
