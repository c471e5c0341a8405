package standalone

import (
	"context"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/clusterexport"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig/diskconfig"
)

// storage is the provisioner and the installer of its StorageClasses.
type storage struct {
	provisioner *provisioner.Provisioner
	classes     *diskconfig.Installer
	podsDir     string
	volumes     typedv1.PersistentVolumeInterface
	exported    clusterexport.Record // as of the start
	log         *slog.Logger
}

func newStorage(env *environment, api *apiServer) (*storage, error) {
	settings, err := env.cfg.DiskSettings()
	if err != nil {
		return nil, err
	}
	log := env.logger("provisioner")
	owner := env.cfg.PoolNode(env.in)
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
	exported, err := clusterexport.ReadRecord(env.in.ExportedState())
	if err != nil {
		log.Warn("cannot read the list of exported volumes", "err", err)
	}
	return &storage{
		provisioner: p, classes: classes, podsDir: env.in.PodsDir(),
		volumes: api.admin.CoreV1().PersistentVolumes(), exported: exported, log: log,
	}, nil
}

// runProvisioner starts the provisioner once it cannot erase a volume that was exported.
func (s *storage) runProvisioner(ctx context.Context) error {
	for attempt := 1; ; attempt++ {
		err := s.exported.Protect(ctx, s.volumes)
		if err == nil {
			return s.provisioner.Run(ctx)
		}
		s.log.Warn("cannot protect the exported volumes; retrying", "err", err)
		if !retry.Sleep(ctx, retry.Backoff(attempt, time.Second, time.Minute)) {
			return nil
		}
	}
}

// checkMount returns an error for a local PersistentVolume that no pod may use now.
func (s *storage) checkMount(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) error {
	if err := s.provisioner.CheckMount(pv, claim); err != nil {
		return err
	}
	return s.exported.CheckMount(pv, s.podsDir)
}

// problems returns the volumes and pools that need an operator's attention.
func (s *storage) problems() []health.Problem { return s.provisioner.Problems() }
