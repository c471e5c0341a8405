package control

import (
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A Source is a source of the node's pods.
type Source struct {
	Name  string      `json:"name"`            // file, git, http or api
	Place string      `json:"place,omitempty"` // the directory, the URL without credentials, or the API's address
	State SourceState `json:"state"`

	// LastGood is the time of the last successful read; zero if there was none in this run, or if
	// it is unknown.
	LastGood time.Time `json:"lastGood,omitzero"`

	// Message says why the state is not SourceOK, and Since when that began.
	Message string    `json:"message,omitempty"`
	Since   time.Time `json:"since,omitzero"`

	Objects []SourceObject `json:"objects"`
	// Problems are the problems of the source's documents.
	Problems []health.Problem `json:"faults"`
	Ignored  []IgnoredFile    `json:"ignored,omitempty"`

	Repository *Repository `json:"repository,omitempty"` // only for the source git
}

// SourceState is the health of a source. In every state, its last valid content remains applied.
type SourceState string

// The states of a source.
const (
	SourceOK       SourceState = "ok"       // the last read succeeded
	SourceFailing  SourceState = "failing"  // a read succeeded in this run, but the last one failed
	SourceSilent   SourceState = "silent"   // no read has ever succeeded
	SourceRestored SourceState = "restored" // no read has succeeded in this run; the content is from an earlier one
)

// A SourceObject is an object that a source provides.
type SourceObject struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
	Pod       string `json:"pod,omitempty"`   // a static pod's name on the node
	Place     string `json:"place,omitempty"` // location of its document: web.yaml:3
	// Kept is set if the object's document is unavailable or invalid, so its last valid version is applied.
	Kept bool `json:"kept,omitempty"`

	// LeftOut is set if the pod is skipped because another pod has its name or UID. One of the
	// source's problems names that pod.
	LeftOut bool `json:"leftOut,omitempty"`
}

// Object returns the object as problems name it.
func (o SourceObject) Object() health.Object {
	return health.Object{Kind: o.Kind, Namespace: o.Namespace, Name: o.Name}
}

// File returns the file of Place, or "" if the object has no place.
func (o SourceObject) File() string { return o.Place[:max(strings.LastIndex(o.Place, ":"), 0)] }

// An IgnoredFile is a file that was not read as a manifest.
type IgnoredFile struct {
	File   string `json:"file"`
	Reason string `json:"reason"`
}

// Unhealthy reports whether the source is unavailable, has problems, or has a rejected commit.
func (s Source) Unhealthy() bool {
	hasRejected := s.Repository != nil && s.Repository.Rejected != nil
	return s.State != SourceOK || len(s.Problems) > 0 || hasRejected
}

// PodSource returns the name of the source under which the kubelet reports the pods of s.
func (s Source) PodSource() string {
	if s.Name == SourceGit {
		return "file"
	}
	return s.Name
}
