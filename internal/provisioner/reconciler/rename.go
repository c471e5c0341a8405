package reconciler

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// withdrawFromOldNode deletes the PV that a volume got under an earlier name of the node, so that the
// volume can be offered again. If the PV may still be needed, the error says what an operator must do.
func (r *Reconciler) withdrawFromOldNode(ctx context.Context, rec lifecycle.Record, pv *v1.PersistentVolume) error {
	if !localpv.Unbound(pv) || rec.Phase != lifecycle.PhaseOffered {
		// The operator's copy of the PV is likely to retain the labels that hide it from this node.
		r.cfg.WatchAllPVs(pv)
		return lifecycle.OldNodeNameError(pv)
	}

	// If that Node exists, this host may be a clone of it, with a copy of its records.
	for _, name := range localpv.CreatorNames(pv) {
		_, err := r.cfg.Client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{ResourceVersion: "0"})
		if err == nil {
			return fmt.Errorf(`its PersistentVolume %s belongs to Node %s; if that is this host's old name, follow "Renamed nodes" in docs/cluster/provisioner.md; `+
				"do not delete the Node first, because node cleanup would then delete its bound claims", pv.Name, name)
		}
		if !apierrors.IsNotFound(err) {
			return fmt.Errorf("get the Node of PersistentVolume %s: %w", pv.Name, err)
		}
	}
	return r.deletePV(ctx, lifecycle.Facts{Path: rec.Path, PV: pv}, lifecycle.Step{Action: lifecycle.Withdraw}).err
}
