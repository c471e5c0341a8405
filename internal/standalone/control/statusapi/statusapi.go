// Package statusapi serves, through the embedded API, the state of a standalone node that no API
// object holds: its problems, sources and disks. Unlike the control socket, it is read-only and
// subject to RBAC, so the dashboard needs only a kubeconfig.
package statusapi

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// Path is the non-resource URL of the Status.
const Path = "/holdfast/status"

// Status is the response at Path.
type Status struct {
	Node     string             `json:"node"`
	Ready    bool               `json:"ready"`
	Problems []Problem          `json:"problems"`
	Warnings []health.Problem   `json:"warnings"`
	Sources  []control.Source   `json:"sources"`
	Disks    []lifecycle.Status `json:"disks"`
}

// A Problem is a problem of the node, with the manifest line that it refers to.
type Problem struct {
	health.Problem
	Text string `json:"text,omitempty"`
	// Withheld is set instead of Text if the line may hold a secret.
	Withheld bool `json:"withheld,omitempty"`
}

// New builds a Status. read returns the text of a manifest, given the manifest directory and a
// problem's file; see [ReadFile].
func New(r control.Report, disks []lifecycle.Status, read func(dir, file string) string) Status {
	s := Status{Node: r.Node, Ready: r.Ready, Warnings: r.Warnings, Sources: r.Sources, Disks: disks}
	texts := map[string]string{}
	for _, p := range r.Problems {
		problem := Problem{Problem: p}
		if p.Line > 0 {
			if _, ok := texts[p.File]; !ok {
				texts[p.File] = read(r.ManifestDir, p.File)
			}
			problem.Text, problem.Withheld = excerpt(texts[p.File], p.Line)
		}
		s.Problems = append(s.Problems, problem)
	}
	return s
}

// Handler serves the Status that get returns.
func Handler(get func(context.Context) Status) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+Path, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(get(r.Context())) // fails only if the client has disconnected
	})
	return mux
}
