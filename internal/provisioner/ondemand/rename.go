package ondemand

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// checkOldNodeName returns an error if v only seems to be orphaned, because its PersistentVolume has
// the label of an earlier name of the node and is therefore not watched.
//
// A true orphan costs one request. Once the node is known to be renamed, each costs one in every
// sync, because the operator's copy of a PersistentVolume may retain the old label.
func (p *Provisioner) checkOldNodeName(ctx context.Context, v *volume) error {
	if p.cfg.SingleNode || !v.orphaned() {
		return nil
	}
	if _, known := p.orphans[v.hostPath()]; known && !p.renamed && p.reported[v.name] == "" {
		return nil
	}

	pv, err := p.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, v.name, metav1.GetOptions{ResourceVersion: "0"})
	if ignoreNotFound(err) != nil {
		return fmt.Errorf("get the PersistentVolume: %w", err)
	}
	if err != nil || hostPathOf(pv) != v.hostPath() {
		return nil
	}
	if label := pv.Labels[nodeLabel]; label == "" || label == digest(p.cfg.NodeName) {
		return nil
	}
	p.renamed = true
	return lifecycle.OldNodeNameError(pv)
}
