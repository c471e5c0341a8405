package provisioner

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

func (p *Provisioner) node() lifecycle.Node {
	return lifecycle.Node{Standalone: p.cfg.SingleNode, ID: p.cfg.NodeID, New: p.cfg.NewNode, Command: p.cfg.Command}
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
	// Without a reconciler there are no records of disks. Stale returns a pointer, and a nil pointer
	// must not be returned as a non-nil error.
	if err := lifecycle.Stale(pv, lifecycle.Record{}, p.node()); err != nil {
		return err
	}
	return nil
}

// DiskRecords returns the records of all disks, for a standalone node's kubelet. It works before Run.
func (p *Provisioner) DiskRecords() []localvolume.DiskRecord {
	if p.reconciler == nil {
		return nil
	}
	return p.reconciler.DiskRecords()
}

// CheckClaim returns an error if a pending claim must not get another volume, because data is
// retained for it. A standalone node's binder calls it, which may be before Run.
func (p *Provisioner) CheckClaim(claim *v1.PersistentVolumeClaim) error {
	var path string
	if p.reconciler != nil {
		path = p.reconciler.Reserved(claim)
	}
	// Only a claim for a disk is checked against the directory volumes here. The provisioner of
	// directories itself delays the claims of its classes.
	_, wantsDisk := p.settings().StorageClassMap[helpers.GetPersistentVolumeClaimClass(claim)]
	if path == "" && wantsDisk {
		path = p.directories.Reserved(claim)
	}

	switch recoverName := claim.Annotations[lifecycle.AnnRecover]; {
	case path != "":
		return fmt.Errorf(`waits for its data at %s (see "holdfast disks"); the annotation %s selects that data by name, or an empty volume with the value %q`,
			path, lifecycle.AnnRecover, lifecycle.RecoverNone)
	case wantsDisk && recoverName != "" && recoverName != lifecycle.RecoverNone:
		return fmt.Errorf("names the data %q in the annotation %s, but no disk has that for its namespace; correct or remove the annotation", recoverName, lifecycle.AnnRecover)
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
