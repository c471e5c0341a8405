package control

import (
	"context"
	"encoding/json"
	"net/url"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// A Move is the copy of one volume that the pending edit of an application needs.
type Move struct {
	From poddata.Location `json:"from"`
	To   poddata.Location `json:"to"`
	// Replace is set if the files at To are known to be a copy from an earlier move. Other files are never replaced.
	Replace bool `json:"replace,omitempty"`
	// Done is set if an interrupted command has finished this copy.
	Done bool `json:"done,omitempty"`

	// NewClaim is set if To is in a claim that does not exist yet. If the edit also brings the claim's
	// PersistentVolume, Directory is set instead, to the path of To on the host.
	NewClaim  *NewClaim `json:"newClaim,omitempty"`
	Directory string    `json:"directory,omitempty"`
}

// A NewClaim describes a claim that is created ahead of its edit.
type NewClaim struct {
	Labels      map[string]string                `json:"labels,omitempty"`
	Annotations map[string]string                `json:"annotations,omitempty"`
	Spec        corev1.PersistentVolumeClaimSpec `json:"spec"`
}

// mover is the part of [Applications] that moves data.
type mover interface {
	PlanMove(ctx context.Context, name string) ([]Move, error)
	BeginMove(ctx context.Context, name string, moves []Move) ([]Move, error)
	NoteCopy(ctx context.Context, name string, to poddata.Location, isInPlace bool) error
}

// PlanMove returns the copies that the pending edit of an application needs. It fails if anything else holds the edit.
func (c *Client) PlanMove(ctx context.Context, name string) ([]Move, error) {
	return callApplications[[]Move](ctx, c, "plan-move", url.Values{"name": {name}})
}

// BeginMove records a result of PlanMove, and is otherwise StopApplication. It returns the moves without the Done of
// those whose source may have changed since the plan.
func (c *Client) BeginMove(ctx context.Context, name string, moves []Move) ([]Move, error) {
	encoded, err := json.Marshal(moves)
	if err != nil {
		return nil, err
	}
	return callApplications[[]Move](ctx, c, "begin-move", url.Values{"name": {name}, "moves": {string(encoded)}})
}

// NoteCopy records that the copy to a location has been written or, with isInPlace, has also been put in place. It fails
// if the application has been started since BeginMove.
func (c *Client) NoteCopy(ctx context.Context, name string, to poddata.Location, isInPlace bool) error {
	query := url.Values{"name": {name}, "to": {string(to)}, "inPlace": {strconv.FormatBool(isInPlace)}}
	_, err := callApplications[any](ctx, c, "note-copy", query)
	return err
}
