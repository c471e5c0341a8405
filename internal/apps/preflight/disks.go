package preflight

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Disks says for which disks the kubelet would make a container wait. Each method returns the cause with its
// remedy, or nil, and changes nothing.
type Disks interface {
	AwaitedHostDisk(ctx context.Context, path, subPath string) *health.Problem
	AwaitedClaimDisk(ctx context.Context, pv *v1.PersistentVolume, claim *v1.PersistentVolumeClaim, subPath string) *health.Problem
}

// checkDisks holds an edit whose new pods would wait for a disk. That applies even if the old pods keep serving: the
// edit would be rolled back for a cause that ends without a change of its files.
func (r *run) checkDisks(ctx context.Context) error {
	var docs []manifest.Document
	for _, next := range r.interrupted {
		docs = append(docs, next.doc)
	}
	for _, effect := range r.Effects() {
		d := effect.Document
		isKnown := slices.ContainsFunc(docs, func(other manifest.Document) bool { return other.Key == d.Key })
		// A rollback goes ahead unless it stops a serving pod, because it may need no new pod.
		if !isKnown && !r.Restores && effect.StartsPods() && r.snapshot.WouldRun(d) {
			docs = append(docs, d)
		}
	}

	for _, d := range docs {
		for _, m := range rollout.MountsOf(d) {
			awaited, err := r.awaitedDisk(ctx, d, m)
			if err != nil {
				return fmt.Errorf("check the disk of volume %s: %w", m.Volume.Name, err)
			}
			if awaited != nil {
				r.hold(d, "", "its new pod would wait for a disk: "+awaited.Message, awaited.Hint)
			}
		}
	}
	return ctx.Err()
}

// awaitedDisk returns why a container of a workload would wait for the disk of a mount, or nil.
func (r *run) awaitedDisk(ctx context.Context, d manifest.Document, m poddata.Mount) (*health.Problem, error) {
	subPath := m.SubPath
	if m.PerPod {
		subPath = "unknown" // so it is not known to be on a disk inside the volume
	}

	if pod, _ := d.Pod(); m.Volume.HostPath != nil && podvolumes.IsHostData(pod, m.Volume.Name, m.Volume.HostPath) {
		return r.Disks.AwaitedHostDisk(ctx, filepath.Clean(m.Volume.HostPath.Path), subPath), nil
	}
	if m.Volume.PersistentVolumeClaim == nil {
		return nil, nil
	}
	core := r.Cluster.Client.CoreV1()
	claim, err := core.PersistentVolumeClaims(d.Key.Namespace).Get(ctx, m.Volume.PersistentVolumeClaim.ClaimName, metav1.GetOptions{})
	if err != nil || claim.Status.Phase != v1.ClaimBound {
		return nil, ignoreNotFound(err)
	}
	pv, err := core.PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil {
		return nil, ignoreNotFound(err)
	}
	return r.Disks.AwaitedClaimDisk(ctx, pv, claim, subPath), nil
}

func ignoreNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}
