// Package statusapi serves, through the embedded API, the state of a standalone node that no API
// object has: its problems, sources and disks. Unlike the control socket, it is read-only and
// subject to RBAC, so the dashboard, "holdfast status", "wait" and "history" need only a kubeconfig.
//
// Each namespace has a status of its own, for limited accounts and for a dashboard of that namespace. [InNamespace]
// is the one rule for what it contains.
package statusapi

import (
	"path"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// Path is the non-resource URL of the whole node's Status.
const Path = "/holdfast/status"

// PathOf returns the non-resource URL of a namespace's Status, or with "" that of the whole node.
func PathOf(namespace string) string { return path.Join(Path, namespace) }

// Status is the response at Path: the report that "holdfast status" prints, and what the dashboard shows in addition.
type Status struct {
	control.Report
	Summaries []appstatus.Summary `json:"summaries,omitempty"`
	Disks     []lifecycle.Status  `json:"disks"`
}

// New builds a Status, in which each problem has the manifest line that it refers to. read returns
// the text of a manifest, given the manifest directory and a problem's file; see [ReadFile].
func New(r control.Report, disks []lifecycle.Status, read func(dir, file string) string) Status {
	texts := map[string]string{}
	withLines := func(problems []health.Problem) []health.Problem {
		problems = slices.Clone(problems)
		for i, p := range problems {
			// The place of a failed rollout is the start of its document, which explains nothing.
			if p.Line == 0 || p.Code == health.RolledBack || p.Code == health.RolloutFailed {
				continue
			}
			at := p.Position()
			if _, ok := texts[at.File]; !ok {
				texts[at.File] = read(r.ManifestDir, at.File)
			}
			problems[i].Text, problems[i].Withheld = excerpt(texts[at.File], at.Line)
		}
		return problems
	}
	r.Problems = withLines(r.Problems)
	r.Warnings = withLines(r.Warnings)
	return Status{Report: r, Summaries: appstatus.Summarize(&r), Disks: disks}
}
