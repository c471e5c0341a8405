package standalone

import (
	"cmp"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig/diskconfig"
)

// storage is the provisioner and the installer of its StorageClasses.
type storage struct {
	provisioner *provisioner.Provisioner
	classes     *diskconfig.Installer
}

func newStorage(env *environment, api *apiServer) (*storage, error) {
	settings, err := env.cfg.DiskSettings()
	if err != nil {
		return nil, err
	}
	log := env.logger("provisioner")
	p, err := provisioner.New(provisioner.Config{
		Client:     api.admin,
		NodeName:   env.cfg.NodeName,
		SingleNode: true,
		Settings:   settings,
		StateDir:   env.in.DiskRecordsDir(),
		PodsDir:    env.in.PodsDir(),
		Registerer: env.metrics,
		Log:        log,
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
	return &storage{provisioner: p, classes: classes}, nil
}

// problems returns the volumes that need an operator's attention. A disk that was removed while it
// had no PersistentVolume does not.
func (s *storage) problems() []health.Problem {
	var problems []health.Problem
	for _, e := range s.provisioner.Entries() {
		if e.Warning == "" && e.State != lifecycle.StateFailed && (e.State != lifecycle.StateVanished || e.PV == "") {
			continue
		}
		p := health.Problem{
			Code:     health.VolumeUnavailable,
			Severity: health.Error,
			Object:   health.Object{Kind: "StorageClass", Name: e.Class},
			File:     e.Path,
			Message:  cmp.Or(e.Warning, e.Reason),
		}
		switch {
		case e.PV != "":
			p.Object = health.Object{Kind: "PersistentVolume", Name: e.PV}
		case e.Claim != "":
			namespace, name, _ := strings.Cut(e.Claim, "/")
			p.Object = health.Object{Kind: "PersistentVolumeClaim", Namespace: namespace, Name: name}
		}
		problems = append(problems, p)
	}
	return problems
}
