// Package control is the protocol between commands and a running node: the status report, and the
// client and server of the control socket.
//
// The socket is <run directory>/control.sock. Its mode is 0600 because any client can stop the
// node.
//
//	GET  /report  a Report
//	GET  /downloads the Downloads of a report
//	POST /downloads/prune removes the layers of interrupted downloads
//	GET  /store   a snapshot of the store
//	POST /down    stops the pods and the node, within the optional parameter timeout; streams one Progress per line
//	POST /images  syncs the pods that use the images in the parameter ref
//	POST /restart restarts the pod that the parameters namespace and name select
//	POST /rollback returns the manifest in the parameter file to its last good version
//	POST /replace-admin replaces the administrator's certificate
//
// The node's API serves a few of the requests to other hosts; see [RemoteHandler].
package control

import (
	"bufio"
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
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A Report is a node's status, as printed by "holdfast status". Its JSON names are a stable
// interface for scripts.
type Report struct {
	Node        string           `json:"node"`
	RootDir     string           `json:"rootDir"`
	ID          string           `json:"id"`
	PID         int              `json:"pid,omitempty"` // 0 if the node is not running
	Version     string           `json:"version,omitempty"`
	Started     time.Time        `json:"started,omitzero"`
	Ready       bool             `json:"ready"`
	Stopping    bool             `json:"stopping,omitempty"`
	API         string           `json:"api,omitempty"`        // https://address:port
	APIOutside  []string         `json:"apiOutside,omitempty"` // address:port for other hosts, in order of preference
	Kubeconfig  string           `json:"kubeconfig"`
	ManifestDir string           `json:"manifestDir"`
	Components  []Component      `json:"parts"`
	Sources     []Source         `json:"sources"`
	Pods        []Pod            `json:"pods"`
	Images      []Image          `json:"images"`
	Problems    []health.Problem `json:"faults"`

	// Namespace is set in the report of one namespace, which omits what describes the host.
	Namespace string `json:"namespace,omitempty"`

	Applications []Application `json:"applications,omitempty"`
	Downloads    Downloads     `json:"downloads,omitempty"`

	Workloads []Workload `json:"workloads,omitempty"`
	Services  []Service  `json:"services,omitempty"`
	// Warnings and Silenced do not change the exit code.
	Warnings     []health.Problem `json:"warnings,omitempty"`
	Silenced     []health.Problem `json:"silenced,omitempty"`
	Certificates []Certificate    `json:"certificates,omitempty"` // the CA first
	Past         []PastProblem    `json:"past,omitempty"`         // the most recent first
	Backups      *Backups         `json:"backups,omitempty"`      // nil unless backups are scheduled
}

// IsRunning reports whether the node runs. The report of a namespace has no PID, but only a running node serves it.
func (r *Report) IsRunning() bool { return r.PID != 0 || r.Namespace != "" }

// Backups describes the scheduled backups of a node.
type Backups struct {
	Repository string         `json:"repository"`       // empty in the report of a namespace, which has only Volumes
	Last       time.Time      `json:"last,omitzero"`    // the last good backup of the node's state
	Checked    time.Time      `json:"checked,omitzero"` // the last check that has passed
	Running    bool           `json:"running,omitempty"`
	Volumes    []VolumeBackup `json:"volumes"`
}

// A VolumeBackup is the last good backup of a claim or a host directory.
type VolumeBackup struct {
	Name string `json:"name"` // NAMESPACE/NAME, or an absolute path
	Mode string `json:"mode"` // consistent, frozen, live or exclude; none for a path that backups omit
	// Source says where the mode comes from, such as "backups.paths: /data". It is empty for the default.
	Source string    `json:"source,omitempty"`
	Last   time.Time `json:"last,omitzero"`
}

// A PastProblem is a problem that has ended, as it was when it was most severe.
type PastProblem struct {
	health.Problem
	Until time.Time `json:"until,omitzero"`
	// Relapses is how often the problem ended and returned before Until.
	Relapses int `json:"relapses,omitempty"`
	// Exit is set for an entry of the journal of exits.
	Exit *Exit `json:"exit,omitempty"`
}

// AddProblems adds each problem to Problems or to Warnings, by its severity.
func (r *Report) AddProblems(problems ...health.Problem) {
	for _, p := range problems {
		if p.IsError() {
			r.Problems = append(r.Problems, p)
		} else {
			r.Warnings = append(r.Warnings, p)
		}
	}
}

// Incomplete returns the problem that says why the report may omit workloads, applications or their problems. It
// returns nil if the report is complete.
func (r *Report) Incomplete() *health.Problem {
	for _, p := range slices.Concat(r.Problems, r.Warnings, r.Silenced) {
		if p.Code == health.StatusIncomplete {
			return &p
		}
	}
	return nil
}

// A Certificate describes one of the node's certificates.
type Certificate struct {
	Name    string    `json:"name"`
	File    string    `json:"file"`
	Expires time.Time `json:"expires,omitzero"` // zero if it does not expire
	Names   []string  `json:"names,omitempty"`  // subject alternative names of a serving certificate
}

// A Component is one long-running component of the node.
type Component struct {
	Name    string         `json:"name"`
	State   ComponentState `json:"state"`
	Since   time.Time      `json:"since,omitzero"`
	Message string         `json:"message,omitempty"`
}

// ComponentState is the lifecycle state of a Component.
type ComponentState string

// The states of a component.
const (
	Waiting  ComponentState = "waiting" // an earlier component is not ready yet
	Starting ComponentState = "starting"
	Running  ComponentState = "running"
	Failing  ComponentState = "failing" // running, but reporting an error
	Stopped  ComponentState = "stopped"
	External ComponentState = "external" // managed by the user; its errors are reported as problems
)

// A Pod is one pod in a report.
type Pod struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Source    string `json:"source"` // file, http or api
	Phase     string `json:"phase"`
	// Workload is the pod's Deployment, CronJob or other controller, if it has one.
	Workload health.Object `json:"workload,omitzero"`
	// Reason and Message say why the pod is not ready.
	Reason   string `json:"reason,omitempty"`
	Message  string `json:"message,omitempty"`
	Ready    int    `json:"ready"`      // number of ready containers
	Total    int    `json:"containers"` // number of containers
	Restarts int32  `json:"restarts"`
	IP       string `json:"ip,omitempty"`
	// HostNetwork is set if IP is the host's address.
	HostNetwork bool      `json:"hostNetwork,omitempty"`
	Started     time.Time `json:"started,omitzero"`
}

// An Image is one archive in the images directory.
type Image struct {
	File  string   `json:"file"`
	State string   `json:"state"` // waiting, importing, imported or wrong
	Names []string `json:"names"` // the images imported from it
}

// Progress is one line of a streamed response. The last line has Done or Error set.
type Progress struct {
	Step  string `json:"step,omitempty"`
	Done  bool   `json:"done,omitempty"`
	Error string `json:"error,omitempty"`
}

// ErrNotRunning is returned when no process listens on the control socket.
var ErrNotRunning = errors.New("the node is not running")

// ErrStopping is returned by Down while the node carries out an earlier request to stop, and if the
// agent exits without stopping the pods. The caller waits for the exit, and stops what is left.
var ErrStopping = errors.New("the node is already stopping")

// A Client talks to one node. Its methods may be called concurrently.
type Client struct {
	http http.Client
	// remote sends the requests instead of http, unless it is nil.
	remote func(ctx context.Context, request string) (io.ReadCloser, error)
}

// NewClient returns a client for the control socket at path.
func NewClient(path string) *Client {
	var d net.Dialer
	return &Client{http: http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return d.DialContext(ctx, "unix", path)
		},
	}}}
}

// Report fetches the node's status.
func (c *Client) Report(ctx context.Context) (*Report, error) {
	body, err := c.do(ctx, http.MethodGet, "/report")
	if err != nil {
		return nil, err
	}
	defer body.Close()
	var r Report
	if err := json.NewDecoder(body).Decode(&r); err != nil {
		return nil, fmt.Errorf("read the node's report: %w", err)
	}
	return &r, nil
}

// Store copies a snapshot of the node's store to w.
func (c *Client) Store(ctx context.Context, w io.Writer) error {
	body, err := c.do(ctx, http.MethodGet, "/store")
	if err != nil {
		return err
	}
	defer body.Close()
	if _, err := io.Copy(w, body); err != nil {
		return fmt.Errorf("copy the store: %w", err)
	}
	return nil
}

// Down stops the node's pods and then the node. It calls step with each progress message and
// returns when the node reports completion. If ctx has a deadline, the node shortens the grace periods to meet it.
func (c *Client) Down(ctx context.Context, step func(string)) error {
	path := "/down"
	if deadline, ok := ctx.Deadline(); ok {
		path += "?timeout=" + url.QueryEscape(time.Until(deadline).String())
	}
	body, err := c.do(ctx, http.MethodPost, path)
	if err != nil {
		return err
	}
	defer body.Close()
	lines := bufio.NewScanner(body)
	for lines.Scan() {
		var p Progress
		if err := json.Unmarshal(lines.Bytes(), &p); err != nil {
			return fmt.Errorf("read the node's progress: %w", err)
		}
		switch {
		case p.Error == ErrStopping.Error():
			return ErrStopping
		case p.Error != "":
			return errors.New(p.Error)
		case p.Done:
			return nil
		default:
			step(p.Step)
		}
	}
	return errors.Join(lines.Err(), errors.New("the node exited before it finished stopping; see \"holdfast status\""))
}

// RestartPod replaces a pod's sandbox and containers, and returns when the new ones are starting.
func (c *Client) RestartPod(ctx context.Context, namespace, name string) error {
	return c.request(ctx, "/restart?"+url.Values{"namespace": {namespace}, "name": {name}}.Encode())
}

// do sends a request and returns the body of a successful response. The caller must close the body.
func (c *Client) do(ctx context.Context, method, path string) (io.ReadCloser, error) {
	if c.remote != nil {
		request, _, _ := strings.Cut(path, "?")
		return c.remote(ctx, request)
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://holdfast"+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		switch {
		case errors.Is(err, syscall.ENOENT), errors.Is(err, syscall.ECONNREFUSED),
			errors.Is(err, syscall.ECONNRESET), errors.Is(err, io.EOF): // The node has just exited.
			return nil, fmt.Errorf("%w: %w", ErrNotRunning, err)
		case errors.Is(err, fs.ErrPermission):
			return nil, fmt.Errorf("%w (only root can use the control socket: use sudo)", err)
		default:
			return nil, err
		}
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	if req.URL.Path == "/down" && resp.StatusCode == http.StatusConflict {
		return nil, errors.Join(ErrStopping, resp.Body.Close())
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, 4096))
	errStatus := fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, bytes.TrimSpace(text))
	return nil, errors.Join(errStatus, err, resp.Body.Close())
}
