package standalone

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// A storedPath is a path outside the root directory with data that should last as long as the node.
type storedPath struct {
	object      health.Object
	description string // such as "the encryption key"
	path        string
	mount       string // the directory to put on a volume
}

// disposableWarnings applies to a node that runs in a container. It returns a warning for each path whose
// data is disposable: the path is on no volume of that container, and so is erased with the container.
func (n *node) disposableWarnings(ctx context.Context, objects *workloads.Objects, pods []*v1.Pod) []health.Problem {
	// A node whose root directory is on no volume is meant to end with its container.
	if container.Detect() != container.Application || container.IsDisposable(n.in.Root) {
		return nil
	}
	keyFile := archive.KeyFileOf(n.in.Root)
	paths := []storedPath{{
		object:      health.Object{Kind: "Encryption"},
		description: "the encryption key",
		path:        keyFile,
		mount:       filepath.Dir(keyFile),
	}}
	if dir := n.cfg.Backups.Dir(); dir != "" {
		paths = append(paths, storedPath{object: health.Node(n.cfg.NodeName), description: "the backup repository", path: dir, mount: dir})
	}

	paths = append(paths, hostPathsOf(pods, objects.Owners())...)
	if len(objects.Claims) > 0 {
		volumes, err := n.api.admin.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
		if err != nil {
			n.logger("monitor").Debug("cannot list PersistentVolumes; evaluating without them", "err", err)
		} else {
			paths = append(paths, claimPathsOf(volumes.Items)...)
		}
	}

	var warnings []health.Problem
	for _, p := range paths {
		if !container.IsDisposable(p.path) {
			continue
		}
		warnings = append(warnings, health.Problem{
			Code:     health.DataInContainer,
			Severity: health.Warning,
			Object:   p.object,
			Field:    p.path,
			Message:  p.description + " is on no volume of the node's container, and is erased when that container is removed or upgraded",
			// "docker cp" would lose the owners of the files.
			Hint: shellword.Remedyf("stop the container, run %q as root, and create a new container with %s",
				shellword.Command("docker export CONTAINER").Pipe(shellword.Command("tar -x --numeric-owner -C DIR", strings.TrimPrefix(p.mount, "/"))),
				shellword.Command("").Flag("-v", "DIR"+p.mount+":"+p.mount)),
		})
	}
	return warnings
}

// claimPathsOf returns the directories of the bound hostPath and local PersistentVolumes.
func claimPathsOf(volumes []v1.PersistentVolume) []storedPath {
	var paths []storedPath
	for _, volume := range volumes {
		claim := volume.Spec.ClaimRef
		if claim == nil || volume.Status.Phase != v1.VolumeBound {
			continue
		}
		var path string
		switch {
		case volume.Spec.HostPath != nil:
			path = volume.Spec.HostPath.Path
		case volume.Spec.Local != nil:
			path = volume.Spec.Local.Path
		default:
			continue
		}
		paths = append(paths, storedPath{object: workloads.Claim(claim.Namespace, claim.Name), description: "the claim's data", path: path, mount: path})
	}
	return paths
}

// hostPathsOf returns the hostPath volumes in which pods can store data, once for each workload.
func hostPathsOf(pods []*v1.Pod, owners workloads.Owners) []storedPath {
	var paths []storedPath
	for _, pod := range pods {
		for _, m := range poddata.Mounts(pod.Namespace, &pod.Spec) {
			if m.Volume.HostPath == nil || !m.WritesData() || !mustLast(m.Volume.HostPath) {
				continue
			}
			path := filepath.Clean(m.Volume.HostPath.Path)
			stored := storedPath{object: owners.OfPod(pod), description: "the hostPath volume", path: path, mount: path}
			if !slices.Contains(paths, stored) {
				paths = append(paths, stored)
			}
		}
	}
	return paths
}

// mustLast reports whether a hostPath volume has data that its owner expects to keep.
func mustLast(source *v1.HostPathVolumeSource) bool {
	return hostvolume.ClassOf(source).NeedsBackup() && pathclass.TempDir(source.Path) == ""
}
