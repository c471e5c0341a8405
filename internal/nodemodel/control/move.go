package control

import (
	"context"
	"net/url"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// A MovePlan says what "holdfast start --move-data" would do.
type MovePlan struct {
	Moves []Move `json:"moves"`
	// Others are the applications that can write the same data. They are stopped too, and start again with this one.
	Others []string `json:"others,omitempty"`
}

// A Move is the copy of one volume that the pending edit of an application needs.
type Move struct {
	From poddata.Location `json:"from"`
	To   poddata.Location `json:"to"`
	// Replace is set if the files at To may go to the trash: they are all from From, or the owner has said so.
	Replace bool `json:"replace,omitempty"`
	// Done is set if To has all files already.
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
	PlanMove(ctx context.Context, name string, overwrite bool) (MovePlan, error)
	BeginMove(ctx context.Context, name string) ([]Move, error)
	NoteCopy(ctx context.Context, name string, to poddata.Location) error
}

// PlanMove returns the copies that the pending edit of an application needs. It fails if anything else holds the edit.
// Without overwrite, it also fails if a destination has files that are not from its source.
func (c *Client) PlanMove(ctx context.Context, name string, overwrite bool) (MovePlan, error) {
	return callApplications[MovePlan](ctx, c, "plan-move", url.Values{"name": {name}, "overwrite": {strconv.FormatBool(overwrite)}})
}

// BeginMove stops the applications of the last PlanMove. It returns the moves, whose sources may have new paths now.
func (c *Client) BeginMove(ctx context.Context, name string) ([]Move, error) {
	return callApplications[[]Move](ctx, c, "begin-move", url.Values{"name": {name}})
}

// NoteCopy records that the copy to a location is in place. It fails if the application has been started since BeginMove.
func (c *Client) NoteCopy(ctx context.Context, name string, to poddata.Location) error {
	_, err := callApplications[any](ctx, c, "note-copy", url.Values{"name": {name}, "to": {string(to)}})
	return err
}
