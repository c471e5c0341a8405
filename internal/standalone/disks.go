package standalone

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"

	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/provisioner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/controlsocket"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/diskconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// Below the root folder. Neither is in a backup, and uninstall keeps both: the records
// say what is on the disks now, and an older one could call a used disk clean.
const (
	volumesFolder = "volumes"      // the pool of the built-in class
	recordsFolder = "disk-records" // the provisioner's state
)

func (c Config) diskSettings() (*settings.Settings, error) {
	return c.Disks.Settings(filepath.Join(c.RootDir, volumesFolder))
}

// prepareDisks makes the provisioner, and what installs its StorageClasses.
func (n *node) prepareDisks() error {
	s, err := n.cfg.diskSettings()
	if err != nil {
		return err
	}
	config := n.api.AdminConfig()
	config.QPS = -1 // the server is this process and bounds what it takes on
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	log := n.log.With("part", "provisioner")
	n.classes = diskconfig.NewInstaller(diskconfig.InstallerConfig{
		Client: client.StorageV1().StorageClasses(), Classes: n.cfg.Disks.StorageClasses(), Default: n.cfg.Disks.Default(), Log: log,
	})
	n.provisioner, err = provisioner.New(provisioner.Config{
		Client: client, NodeName: n.cfg.NodeName, SingleNode: true, Settings: s, StateDir: n.in.Path(recordsFolder), Registerer: n.metrics, Log: log,
	})
	return err
}

// provision runs the provisioner from when there is a Node to tie volumes to.
func (n *node) provision(ctx context.Context) error {
	select {
	case <-n.kubelet.Ready():
		return n.provisioner.Run(ctx)
	case <-ctx.Done():
		return nil
	}
}

// serveDisks answers "holdfast disks" at the control socket.
func (n *node) serveDisks(w http.ResponseWriter, r *http.Request) {
	select {
	case <-n.ready:
		controlsocket.Handler(n.provisioner).ServeHTTP(w, r)
	default:
		http.Error(w, "the node is not ready yet; see holdfast status", http.StatusServiceUnavailable)
	}
}

// diskFaults returns the volumes that somebody has to look after. A disk that was taken
// out while it had no PersistentVolume is not among them.
func diskFaults(entries []lifecycle.Status) []control.Fault {
	var faults []control.Fault
	for _, e := range entries {
		if e.State != lifecycle.StateFailed && (e.State != lifecycle.StateVanished || e.PV == "") {
			continue
		}
		f := control.Fault{Object: "StorageClass " + e.Class, File: e.Path, Message: e.Reason}
		switch {
		case e.PV != "":
			f.Object = "PersistentVolume " + e.PV
		case e.Claim != "":
			f.Object = "PersistentVolumeClaim " + e.Claim
		}
		faults = append(faults, f)
	}
	return faults
}

// dataNotes says, for each pool of a node that has volumes, where their data is.
func dataNotes(in *instance.Instance, last Config) []string {
	var notes []string
	for _, pool := range last.Disks.Pools(in.Path(volumesFolder)) {
		if c, err := pool.Read(); err != nil || len(c.Volumes) > 0 {
			notes = append(notes, fmt.Sprintf("the data of the directory volumes in %s", pool))
		}
	}
	return notes
}

// leaveVolumes finishes the deletions that a node had begun, and returns notes on the
// data that stays.
func leaveVolumes(ctx context.Context, in *instance.Instance, last Config) (notes []string) {
	for _, pool := range last.Disks.Pools(in.Path(volumesFolder)) {
		if err := pool.Tidy(ctx); err != nil {
			notes = append(notes, err.Error())
		}
	}
	for _, data := range dataNotes(in, last) {
		notes = append(notes, data+" is kept; remove it yourself if nobody needs it")
	}
	if len(last.Disks.StorageClassMap) > 0 {
		notes = append(notes, "no disk was wiped; "+in.Path(recordsFolder)+" tells the next node which of them hold data")
	}
	return notes
}
