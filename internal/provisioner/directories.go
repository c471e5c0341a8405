package provisioner

import (
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/ondemand"
)

// addDirectories adds the components that serve directoryClassMap.
func (p *Provisioner) addDirectories() (err error) {
	p.directories, err = ondemand.New(ondemand.Config{
		Client:            p.cfg.Client,
		NodeName:          p.cfg.NodeName,
		Namespace:         p.cfg.Namespace,
		SingleNode:        p.cfg.SingleNode,
		PodName:           p.cfg.PodName,
		PodUID:            p.cfg.PodUID,
		Command:           p.cfg.Command,
		PodsDir:           p.cfg.PodsDir,
		CheckHostDir:      p.addHostDirGuard(),
		Pools:             dirpool.Node{ID: p.cfg.NodeID, StateDir: p.cfg.StateDir, Root: p.cfg.RootDir, New: p.cfg.NewNode},
		EvictionThreshold: p.cfg.EvictionThreshold,
		NoErase:           p.cfg.NoErase,
		PVsAsOf:           p.watchedPVs,
		Clone:             claimdata.Cloner{Gate: p.cfg.Gate}.Clone,
		Events:            p.recorder,
		Registerer:        p.cfg.Registerer,
		Conditions:        p.metrics.Conditions,
		Log:               p.cfg.Log,
	})
	if err != nil {
		return err
	}

	p.directories.SetClasses(p.settings().DirectoryClassMap)
	reloaded := p.onReload()
	p.components.Add("directory volumes", p.directories.Run)
	p.components.Add("directory classes", func(ctx context.Context) error {
		for {
			select {
			case <-reloaded:
				p.directories.SetClasses(p.settings().DirectoryClassMap)
			case <-ctx.Done():
				return nil
			}
		}
	})
	return nil
}

// watchedPVs spares a cluster the list of all PVs before each deletion of a directory volume. On a single node
// that list is short.
func (p *Provisioner) watchedPVs(ctx context.Context, asOf *v1.PersistentVolume) ([]*v1.PersistentVolume, bool) {
	if p.cfg.SingleNode || p.populator == nil {
		return nil, false
	}
	return p.populator.PVsAsOf(ctx, asOf)
}

// Undelete takes a directory volume out of the trash, and describes the outcome.
func (p *Provisioner) Undelete(ctx context.Context, u lifecycle.Undeletion) (string, error) {
	if !slices.ContainsFunc(p.directories.Entries(), func(e lifecycle.Status) bool { return e.Path == u.Path }) {
		return "", fmt.Errorf("%s is not in the trash", u.Path)
	}
	return p.directories.Undelete(ctx, u)
}

// Takeover makes this node the owner of the held pool at hostDir. A pool is the directory that
// contains the volumes of a directory class. Takeover erases nothing.
func (p *Provisioner) Takeover(ctx context.Context, hostDir string) error {
	return p.directories.Takeover(ctx, hostDir)
}

// Refresh returns once Entries reflects what another process has changed in the pools.
func (p *Provisioner) Refresh(ctx context.Context) error { return p.directories.Refresh(ctx) }
