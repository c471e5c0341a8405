package standalone

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/provisioner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/controlsocket"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig/diskconfig"
)

// prepareDisks creates the provisioner and the installer of its StorageClasses.
func (n *node) prepareDisks() error {
	s, err := n.cfg.DiskSettings()
	if err != nil {
		return err
	}
	config := n.api.AdminConfig()
	config.QPS = -1 // the server is in this process and limits its own load
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	log := n.log.With("component", "provisioner")
	n.classes = diskconfig.NewInstaller(diskconfig.InstallerConfig{
		Client: client.StorageV1().StorageClasses(), Classes: n.cfg.Disks.StorageClasses(), Default: n.cfg.Disks.Default(), Log: log,
	})
	n.provisioner, err = provisioner.New(provisioner.Config{
		Client: client, NodeName: n.cfg.NodeName, SingleNode: true, Settings: s, StateDir: n.in.DiskRecordsDir(),
		PodsDir: n.in.PodsDir(), Registerer: n.metrics, Log: log,
	})
	return err
}

// runProvisioner runs the provisioner once the Node that owns its volumes exists.
func (n *node) runProvisioner(ctx context.Context) error {
	select {
	case <-n.kubelet.Ready():
		return n.provisioner.Run(ctx)
	case <-ctx.Done():
		return nil
	}
}

// serveDisks serves "holdfast disks" on the control socket.
func (n *node) serveDisks(w http.ResponseWriter, r *http.Request) {
	select {
	case <-n.ready:
		controlsocket.Handler(n.provisioner).ServeHTTP(w, r)
	default:
		http.Error(w, "the node is not ready yet; see holdfast status", http.StatusServiceUnavailable)
	}
}

// diskProblems returns the volumes that need an operator's attention. A disk that was removed while
// it had no PersistentVolume does not.
func diskProblems(entries []lifecycle.Status) []control.Problem {
	var problems []control.Problem
	for _, e := range entries {
		if e.Warning == "" && e.State != lifecycle.StateFailed && (e.State != lifecycle.StateVanished || e.PV == "") {
			continue
		}
		f := control.Problem{Object: "StorageClass " + e.Class, File: e.Path, Message: cmp.Or(e.Warning, e.Reason)}
		switch {
		case e.PV != "":
			f.Object = "PersistentVolume " + e.PV
		case e.Claim != "":
			f.Object = "PersistentVolumeClaim " + e.Claim
		}
		problems = append(problems, f)
	}
	return problems
}

// staticPods returns the kubelet's static pods, once it has read all of its sources.
func (n *node) staticPods() (pods []*v1.Pod, known bool) {
	select {
	case <-n.kubelet.Synced():
		return slices.DeleteFunc(n.kubelet.Pods(), func(pod *v1.Pod) bool { return !staticpod.IsStatic(pod) }), true
	default:
		return nil, false
	}
}
