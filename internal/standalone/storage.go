package standalone

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/freezer"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/diskconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// storage combines the provisioner, the installer of its StorageClasses, and the [claimdata.Gate], which
// guards the data of claims.
type storage struct {
	provisioner *provisioner.Provisioner
	classes     *diskconfig.Installer
	gate        *claimdata.Gate
	volumes     typedv1.PersistentVolumeInterface
	log         *slog.Logger
}

func newStorage(env *environment, api *apiServer) (*storage, error) {
	settings, err := env.cfg.DiskSettings()
	if err != nil {
		return nil, err
	}
	log := env.logger("provisioner")
	owner := env.cfg.PoolNode(env.in)
	gate := env.cfg.Gate(env.in)
	p, err := provisioner.New(provisioner.Config{
		Client:     api.admin,
		NodeName:   env.cfg.NodeName,
		SingleNode: true,
		Settings:   settings,
		StateDir:   env.in.DiskRecordsDir(),
		PodsDir:    env.in.PodsDir(),
		Registerer: env.metrics,
		Log:        log,

		NodeID:            owner.ID,
		RootDir:           owner.Root,
		NewNode:           owner.New,
		Gate:              gate,
		NoErase:           env.isFallback(),
		EvictionThreshold: env.cfg.DiskEvictionThreshold,
	})
	if err != nil {
		return nil, err
	}

	classes := diskconfig.NewInstaller(diskconfig.InstallerConfig{
		Client:  api.admin.StorageV1().StorageClasses(),
		Classes: env.cfg.Disks.StorageClasses(),
		Default: env.cfg.Disks.Default(),
		Log:     log,
	})
	return &storage{
		provisioner: p,
		classes:     classes,
		gate:        gate,
		volumes:     api.admin.CoreV1().PersistentVolumes(),
		log:         log,
	}, nil
}

// runProvisioner first protects the volumes that "holdfast export" has exported, so that the provisioner
// cannot erase them. It then runs the provisioner.
func (s *storage) runProvisioner(ctx context.Context) error {
	for attempt := 1; ; attempt++ {
		err := s.gate.ProtectExported(ctx, s.volumes)
		if errors.Is(err, claimdata.ErrExportedDamaged) {
			s.log.Warn("cannot protect the exported volumes", "err", err)
			err = nil // The list may never become readable, and retrying would then block the provisioner for ever.
		}
		if err == nil {
			return s.provisioner.Run(ctx)
		}
		s.log.Warn("cannot protect the exported volumes; retrying", "err", err)
		if !retry.Sleep(ctx, retry.Backoff(attempt, time.Second, time.Minute)) {
			return nil
		}
	}
}

// checkMount returns an error for a local or hostPath PersistentVolume that no pod may use now. The
// gate checks first, because it completes an interrupted replacement of the volume's data. That may also
// replace the record that the provisioner checks.
func (s *storage) checkMount(ctx context.Context, pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) error {
	if err := s.gate.CheckMount(ctx, pv, claim); err != nil {
		return err
	}
	return s.provisioner.CheckMount(pv, claim)
}

// diskRecords returns the records of all disks. The node's PersistentVolumes do not say where those are.
func (s *storage) diskRecords(*corev1.PersistentVolume) []localvolume.DiskRecord {
	return s.provisioner.DiskRecords()
}

// problems returns the volumes and pools that need an operator's attention. pods are the node's pods.
func (s *storage) problems(pods []*corev1.Pod) []health.Problem {
	isUsed := func(name string) bool {
		isHostDir := func(v corev1.Volume) bool { return v.HostPath != nil && filepath.Clean(v.HostPath.Path) == name }
		return slices.ContainsFunc(pods, func(pod *corev1.Pod) bool {
			uses := slices.Contains(freezer.ClaimsOf(pod), name) || slices.ContainsFunc(pod.Spec.Volumes, isHostDir)
			return uses && !workloads.HasEnded(pod)
		})
	}
	mounts := claimdata.PodMounts{}
	for _, pod := range pods {
		mounts.Add(pod)
	}
	return slices.Concat(s.provisioner.Problems(), s.gate.Problems(isUsed), s.gate.OutdatedMounts(mounts))
}
