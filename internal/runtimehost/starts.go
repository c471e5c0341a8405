package runtimehost

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// reapTimeout bounds the work on one container, so that a hung container does not block the others.
const reapTimeout = 30 * time.Second

// A startReaper removes containers, including sandbox containers, that were created but will never
// be started. containerd leaks one when a call is canceled, by a timeout or the agent's death, just
// as "runc create" succeeds. Its init process then waits forever and pins cgroups, mounts and the
// pod's shim.
//
// A container whose start has succeeded, or still may, is never touched.
type startReaper struct {
	cfg Config
	cri runtimeapi.RuntimeServiceClient
	// suspects are the leftovers that the last scan found for the first time, by container ID.
	suspects map[string]leftover
	// unstarted counts the unstarted containers of the last scan, including those that may still start.
	unstarted int
}

// A leftover is how far an interrupted start got, which determines how to clean it up.
type leftover int

const (
	noLeftover   leftover = iota // still starting, or the kubelet will remove it
	ociContainer                 // only the OCI runtime knows it
	sandboxTask                  // containerd has a task and a container, and CRI will remove neither
)

// scan removes the containers that are leftovers in two consecutive scans, which gives containerd
// time to clean up by itself. It returns their IDs.
func (r *startReaper) scan(ctx context.Context) (removed []string, err error) {
	previous := r.suspects
	r.suspects = map[string]leftover{}
	r.unstarted = 0
	var errs []error
	for _, oci := range r.cfg.ociRuntimes() {
		ids, err := oci.unstarted()
		errs = append(errs, err)
		r.unstarted += len(ids)
		for _, id := range ids {
			ctx, cancel := context.WithTimeout(ctx, reapTimeout)
			left, err := r.classify(ctx, id)
			switch {
			case err != nil || left == noLeftover:
				// A container is removed only if it is certainly a leftover.
			case previous[id] != left:
				r.suspects[id] = left
			default:
				err = r.remove(ctx, oci, id, left)
				if err == nil {
					removed = append(removed, id)
				}
			}
			cancel()
			if err != nil {
				errs = append(errs, fmt.Errorf("container %s: %w", id, err))
			}
		}
	}
	return removed, errors.Join(errs...)
}

// classify determines whether containerd has abandoned an unstarted container. It does not go by the
// container's age, because a start may be arbitrarily slow.
func (r *startReaper) classify(ctx context.Context, id string) (leftover, error) {
	if missing(r.cfg.bundle(criNamespace, id)) {
		return ociContainer, nil
	}

	// If CRI knows the ID as a container, the kubelet will start or remove it.
	_, err := r.cri.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: id})
	if status.Code(err) != codes.NotFound {
		return noLeftover, err
	}

	sandbox, err := r.cri.PodSandboxStatus(ctx, &runtimeapi.PodSandboxStatusRequest{PodSandboxId: id})
	switch {
	case sandbox.GetStatus().GetState() == runtimeapi.PodSandboxState_SANDBOX_NOTREADY:
		return sandboxTask, nil
	case status.Code(err) != codes.NotFound:
		return noLeftover, err
	case missing(r.cfg.criState("sandboxes", id)):
		// CRI does not list a sandbox that it is still creating, but such a sandbox has this directory.
		return sandboxTask, nil
	}
	return noLeftover, nil
}

func (r *startReaper) remove(ctx context.Context, oci ociRuntime, id string, left leftover) error {
	if left == ociContainer {
		return oci.delete(ctx, id)
	}
	err := r.cfg.ctr(ctx, nil, "tasks", "delete", "--force", id)
	switch {
	case err == nil:
		return r.cfg.ctr(ctx, nil, "containers", "delete", id)
	case strings.Contains(err.Error(), "not found"): // containerd failed to remove the bundle
		return oci.delete(ctx, id)
	default:
		return err
	}
}

// missing reports whether path definitely does not exist.
func missing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// An ociRuntime is runc or a compatible binary.
type ociRuntime struct {
	binary string
	root   string // contains one directory per container
}

// ociRuntimes returns the runtimes that the bundled shim uses, as configured in config.toml.tmpl.
func (c Config) ociRuntimes() []ociRuntime {
	all := []ociRuntime{{c.binary("runc"), filepath.Join(c.runcRoot(), criNamespace)}}
	for _, h := range c.Handlers {
		if h.Binary != "" {
			all = append(all, ociRuntime{h.Binary, filepath.Join(c.runcRoot()+"-"+h.Name, criNamespace)})
		}
	}
	return all
}

// unstarted returns the IDs of containers that were created but not started. runc blocks such a
// container on exec.fifo, which the start removes; earlier still, its directory is empty. Querying
// runc instead would cost a process per scan.
func (o ociRuntime) unstarted() ([]string, error) {
	ids, err := names(o.root)
	if err != nil {
		return nil, err
	}

	var unstarted []string
	for _, id := range ids {
		if strings.HasPrefix(id, ".") {
			continue // the runtime's own file, not a container
		}
		files, err := names(filepath.Join(o.root, id))
		if err != nil {
			continue // a container whose state is unknown must not be removed
		}
		if len(files) == 0 || slices.Contains(files, "exec.fifo") {
			unstarted = append(unstarted, id)
		}
	}
	return unstarted, nil
}

// delete kills a container and removes its directory and cgroups. Cgroups that runc has not
// recorded yet are empty, and are removed with the pod's cgroup.
func (o ociRuntime) delete(ctx context.Context, id string) error {
	out, err := exec.CommandContext(ctx, o.binary, "--root", o.root, "delete", "--force", id).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s delete: %w: %s", o.binary, err, bytes.TrimSpace(out))
	}
	return nil
}
