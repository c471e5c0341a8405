// Package datacheck applies the rule for edits of volumes. For each directory that a container reaches and that has
// files, it asks where the same path leads after the edit:
//
//	the same files, there or at another path    the edit is applied
//	another place, where the container writes   it is held until that place has all of those files as they are
//	another place, where it only reads          it is held while that place is empty
//	no volume, or one that is unreadable        it is applied with a warning, unless the path is a VOLUME of the image
//
// The rule remembers nothing. The files are compared while no pod can write them, so the way back is just another move.
//
// # Example
//
// PostgreSQL has its files in /srv/old. The owner edits the Deployment to mount /srv/new instead.
//
//	step                                        result of the check
//	1. the owner edits the file                 held: /srv/new is empty
//	2. cp -a /srv/old /srv/new                  held: the pod can still write
//	3. holdfast stop, and holdfast start        held: /srv/new lacks the writes since step 2
//	4. holdfast start --move-data               applied: the two places are equal
//	5. the owner undoes the edit                held: /srv/old lacks the writes since step 4
//
// If the places are equal when the edit is first checked, [Result.Writers] asks the caller to stop the pods and to
// check again. So an undo goes through if the new version has changed nothing.
//
// # Files
//
//	moves.go        which containers no longer have which data; pure
//	volumes.go      what is in a claim or a directory
//	rule.go         the table above; compare.go: the comparison, and who can write meanwhile
//	moveplan.go     what "holdfast start --move-data" copies; messages.go: what a hold says
//	leftbehind.go   what to warn of, and until when
//	stopped.go      whether a stopped workload still has its data; volatile.go: which data a reboot erases
//
// The package changes and saves nothing. It starts a goroutine only to read host directories.
package datacheck

import (
	"context"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// A Checker checks edits. It is safe for concurrent use.
type Checker struct {
	Cluster *rollout.Cluster
	// ImageVolumes returns the VOLUME directories of an image, or none if the node lacks it.
	ImageVolumes func(ctx context.Context, image string) ([]string, error)
	// RootDir is the node's root directory.
	RootDir string
	// MissingDisk, if not nil, returns the missing disk of a path whose data is not found, or nil.
	MissingDisk func(path string) *presence.MissingDiskError

	dirReads fscall.Tracker
}

// History is what the caller knows of an application's data. All fields are optional.
type History struct {
	// Application is the name that the commands in remedies use. It is "" for a static pod.
	Application string

	// Table says which volumes had files at a stop. If such a volume is empty now, the owner has moved the files.
	Table datastate.Table
	// Down are the workloads that have not run since "holdfast down". They exist, but write nothing.
	Down []manifest.Key
	// LeftBehind are the volumes that recent edits have taken from a workload.
	LeftBehind []LeftBehind
	// Moves are the copies that have been made since the application last ran.
	Moves datastate.Moves
	// ImageData is the data in the VOLUMEs of the containers that the edit replaces.
	ImageData []ImageData
	// Neighbors are the applied objects of all other applications, and the static pods. NeighborsDown is Down for those.
	Neighbors     []manifest.Document
	NeighborsDown []manifest.Key

	// MayBeUnrelated is set if the node only guesses that the edit renames the application.
	MayBeUnrelated bool

	// Earlier is [Result.Comparisons] of the previous check of this edit.
	Earlier Comparisons
	// CannotStop is set if the caller will not stop [Result.Writers], so that they hold the edit.
	CannotStop bool
	// WithoutData is set if the owner has given the data up. A loss then causes neither a hold nor a warning.
	WithoutData bool
	// PlansMove is set by "holdfast start --move-data". A loss then causes no hold, so that all other checks run.
	// Overwrite is that command's flag.
	PlansMove, Overwrite bool

	// Digest returns the digest that an image of the new version is pinned to, or "". The VOLUME directories of that
	// image count, and not those of whatever its tag names now.
	Digest func(rollout.Image) string
}

// ImageData is what a container has written to a VOLUME of its image, at which no volume is mounted. The runtime erases
// it with the container.
type ImageData struct {
	Workload  manifest.Key `json:"workload"`
	Container string       `json:"container"`
	// Path is the VOLUME, and Dir is its directory on the host.
	Path string `json:"path"`
	Dir  string `json:"dir"`
	// IsSmall is set if the files may be no more than a PID file. They then count only for an edit that mounts a lasting
	// volume in their place, since that says that the path has data.
	IsSmall bool `json:"-"`
}

// NamesOf returns the names under which the node may have the image that a container will run. A tag may name
// another image than the revision's digest, or none, as on a restored node.
func (h History) NamesOf(image rollout.Image) []string {
	if h.Digest == nil || h.Digest(image) == "" {
		return []string{image.Container.Image}
	}
	return imagepin.Names(map[string]string{image.Container.Image: h.Digest(image)})
}

type change struct {
	rollout.Edit
	History
	snapshot *rollout.Snapshot
}

// A Result says what an edit does to the data of its application.
type Result struct {
	// Problems hold the edit. All losses are one problem, because their remedy must be followed only once.
	Problems []manifest.Problem
	// Writers are the application's workloads that may still change what has been found equal. Before the edit is
	// applied, the caller must stop them and check again.
	Writers []manifest.Key
	// Verified are the moves whose new place has all files of the old one. Their locations are paths of the host.
	Verified datastate.Moves
	// Comparisons are those that hold the edit.
	Comparisons Comparisons
	// LeftBehind is [History.LeftBehind] once the edit is applied.
	LeftBehind []LeftBehind
	// Vacated is set if the owner has moved files out of a directory of the applied revision, so that this revision
	// must not start either.
	Vacated bool
	// Move is set if the edit has a loss, or for [History.PlansMove].
	Move MovePlan
}

// Check checks an edit. It finds no VOLUME in an image that has not been pulled.
func (c *Checker) Check(ctx context.Context, edit rollout.Edit, history History) (Result, error) {
	e := change{Edit: edit, History: history}
	if len(e.moves()) == 0 && len(e.LeftBehind) == 0 {
		return Result{LeftBehind: e.removedKeys()}, nil
	}
	volumes, err := c.readVolumes(ctx, nil)
	if err != nil {
		return Result{}, err
	}
	e.Edit = volumes.withIdleReplicas(edit)
	if volumes, err = c.readVolumes(ctx, slices.Concat(e.Expected, e.After)); err != nil {
		return Result{}, err
	}
	if e.snapshot, err = c.Cluster.Snapshot(ctx); err != nil {
		return Result{}, err
	}

	found := Result{Comparisons: Comparisons{}}
	var findings, losses []finding
	for _, m := range e.moves() {
		f, err := volumes.evaluate(ctx, e, m)
		if err != nil {
			return Result{}, err
		}
		findings = append(findings, f)
		found.Vacated = found.Vacated || f.isVacated

		switch f.outcome {
		case held:
			losses = append(losses, f)
			found.Comparisons[f.places()] = f.Comparison
		case copied:
			found.Writers = append(found.Writers, f.ownWriters...)
			found.Verified = append(found.Verified, datastate.Move{From: volumes.dirs.Resolve(f.source()), To: volumes.dirs.Resolve(f.target()), Verified: true})
		case unaffected, warned:
		}
	}

	if len(losses) > 0 || e.PlansMove {
		found.Move = volumes.planMoves(ctx, e, findings)
	}
	if len(losses) > 0 && !e.PlansMove {
		found.Problems = []manifest.Problem{volumes.problemOf(ctx, e, losses, found)}
	}
	found.LeftBehind = volumes.leftBehind(ctx, e, findings)
	return found, ctx.Err() // After the end of ctx, no directory looks empty.
}
