package provisioner

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

func (p *Provisioner) node() lifecycle.Node {
	return lifecycle.Node{Standalone: p.cfg.SingleNode, ID: p.cfg.NodeID, New: p.cfg.NewNode}
}

// CheckMount returns an error if pv contradicts the records, so that no pod may use it. A standalone
// node's kubelet calls it before each new mount, which may be before Run. claim may be nil.
func (p *Provisioner) CheckMount(pv *v1.PersistentVolume, claim *v1.PersistentVolumeClaim) error {
	switch {
	case pv.Spec.Local != nil && pv.Annotations[localpv.AnnProvisionedBy] == dirpool.Provisioner:
		return p.directories.CheckMount(pv, claim)
	case !localpv.Discovered(pv):
		return nil
	case p.reconciler != nil:
		return p.reconciler.CheckMount(pv)
	}
	if err := lifecycle.Stale(pv, lifecycle.Record{}, p.node()); err != nil {
		return err
	}
	return nil
}

// CheckClaim returns an error if a pending claim must not get another volume, because data is
// retained for it. A standalone node's binder calls it, which may be before Run.
func (p *Provisioner) CheckClaim(claim *v1.PersistentVolumeClaim) error {
	var path string
	if p.reconciler != nil {
		path = p.reconciler.Reserved(claim)
	}
	// The provisioner of directories makes its own claims wait.
	_, wantsDisk := p.settings().StorageClassMap[helpers.GetPersistentVolumeClaimClass(claim)]
	if path == "" && wantsDisk {
		path = p.directories.Reserved(claim)
	}

	switch named := claim.Annotations[lifecycle.AnnRecover]; {
	case path != "":
		return fmt.Errorf(`waits for its data at %s (see "holdfast disks"); the annotation %s selects that data by name, or an empty volume with the value %q`,
			path, lifecycle.AnnRecover, lifecycle.RecoverNone)
	case wantsDisk && named != "" && named != lifecycle.RecoverNone:
		return fmt.Errorf("names the data %q in the annotation %s, but no disk has that for its namespace; correct or remove the annotation", named, lifecycle.AnnRecover)
	default:
		return nil
	}
}

// Problems returns the problems of the volumes and pools that need an operator's attention.
func (p *Provisioner) Problems() (problems []health.Problem) {
	for _, e := range p.Entries() {
		if problem, ok := e.Problem(); ok {
			problems = append(problems, problem)
		}
	}
	return problems
}
