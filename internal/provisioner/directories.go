package provisioner

import (
	"context"

	"github.com/holdfast-dev/holdfast/internal/provisioner/ondemand"
)

// addDirectories adds the components that serve directoryClassMap.
func (p *Provisioner) addDirectories() (err error) {
	p.directories, err = ondemand.New(ondemand.Config{
		Client: p.cfg.Client, NodeName: p.cfg.NodeName, Namespace: p.cfg.Namespace, SingleNode: p.cfg.SingleNode,
		PodName: p.cfg.PodName, PodUID: p.cfg.PodUID, PodsDir: p.cfg.PodsDir,
		Events: p.recorder, Registerer: p.cfg.Registerer, Log: p.cfg.Log,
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
