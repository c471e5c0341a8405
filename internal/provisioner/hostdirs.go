package provisioner

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// HostMountsFile is where the chart and the kustomize base mount the host's mount table.
const HostMountsFile = "/etc/provisioner/host-mountinfo"

// hostDirCheckPeriod is the longest time for which the container keeps a disk that the host has unmounted.
const hostDirCheckPeriod = time.Minute

// A hostDirGuard stops the provisioner when the host has replaced the directory of a class, because only a new
// container gets the new directory. A mount of a parent directory would need no restart, but would break
// a hostDir that is a symlink, and expose all that lies next to it, up to the host's root directory.
type hostDirGuard struct {
	view     *diskprobe.HostView
	settings func() *settings.Settings
	replaced notify.Signal
}

// addHostDirGuard returns the function that checks a directory, or nil if the host's mount table is not available.
func (p *Provisioner) addHostDirGuard() func(hostDir, mountDir string) error {
	if _, err := os.Stat(p.cfg.HostMounts); err != nil {
		return nil // The provisioner runs on the host, or from upstream's manifests.
	}
	g := &hostDirGuard{view: diskprobe.NewHostView(p.cfg.HostMounts), settings: p.settings, replaced: notify.NewSignal()}
	p.components.Add("host directories", g.run)
	return g.check
}

func (g *hostDirGuard) check(hostDir, mountDir string) error {
	err := g.view.Check(hostDir, mountDir)
	if err != nil {
		g.replaced.Notify()
	}
	return err
}

func (g *hostDirGuard) run(ctx context.Context) error {
	for {
		if err := g.checkAll(); err != nil {
			return fmt.Errorf("%w; exiting, so that the container is restarted", err)
		}
		select {
		case <-g.replaced:
		case <-time.After(hostDirCheckPeriod):
		case <-ctx.Done():
			return nil
		}
	}
}

func (g *hostDirGuard) checkAll() error {
	s := g.settings()
	for _, class := range s.StorageClassMap {
		if err := g.view.Check(class.HostDir, class.MountDir); err != nil {
			return err
		}
	}
	for _, class := range s.DirectoryClassMap {
		if err := g.view.Check(class.HostDir, string(class.Pool())); err != nil {
			return err
		}
	}
	return nil
}
