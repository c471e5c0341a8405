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

// reapTimeout bounds the work on one container, so that one which hangs keeps no other.
const reapTimeout = 30 * time.Second

// A startReaper removes containers, of sandboxes too, that were created and will
// never be started. containerd leaves one when a call ends, by a timeout or the
// agent's death, just as "runc create" succeeds. Its first process then waits for
// ever and holds cgroups, mounts and the pod's shim.
//
// A container whose start has succeeded, or still may, is never touched.
type startReaper struct {
	cfg      Config
	cri      runtimeapi.RuntimeServiceClient
	suspects map[string]leftover // by ID: what the last look found
}

// A leftover says how far a start had come when it broke off, and so who has to be
// told.
type leftover int

const (
	noLeftover   leftover = iota // it is being started, or goes when the kubelet removes it
	ociContainer                 // only the OCI runtime knows it
	sandboxTask                  // containerd has a task and a container, and CRI will remove neither
)

// look removes what was a leftover the last time, too: containerd may be at it
// itself. It returns the IDs of those it removed.
func (r *startReaper) look(ctx context.Context) (removed []string, err error) {
	was := r.suspects
	r.suspects = map[string]leftover{}
	var errs []error
	for _, oci := range r.cfg.ociRuntimes() {
		ids, err := oci.unstarted()
		errs = append(errs, err)
		for _, id := range ids {
			ctx, cancel := context.WithTimeout(ctx, reapTimeout)
			left, err := r.judge(ctx, id)
			switch {
			case err != nil || left == noLeftover:
			case was[id] != left:
				r.suspects[id] = left
			default:
				if err = r.remove(ctx, oci, id, left); err == nil {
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

// judge says whether containerd has given up a container that is not started. Time
// does not count: a start may be as slow as it likes.
func (r *startReaper) judge(ctx context.Context, id string) (leftover, error) {
	if missing(r.cfg.bundle(criNamespace, id)) {
		return ociContainer, nil
	}
	if _, err := r.cri.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: id}); status.Code(err) != codes.NotFound {
		return noLeftover, err
	}
	sandbox, err := r.cri.PodSandboxStatus(ctx, &runtimeapi.PodSandboxStatusRequest{PodSandboxId: id})
	switch {
	case sandbox.GetStatus().GetState() == runtimeapi.PodSandboxState_SANDBOX_NOTREADY:
		return sandboxTask, nil
	case status.Code(err) != codes.NotFound:
		return noLeftover, err
	case missing(r.cfg.criState("sandboxes", id)): // all that shows of one that is being made
		return sandboxTask, nil
	}
	return noLeftover, nil
}

func (r *startReaper) remove(ctx context.Context, oci ociRuntime, id string, left leftover) error {
	if left == ociContainer {
		return oci.delete(ctx, id)
	}
	switch err := r.cfg.ctr(ctx, nil, "tasks", "delete", "--force", id); {
	case err == nil:
		return r.cfg.ctr(ctx, nil, "containers", "delete", id)
	case strings.Contains(err.Error(), "not found"): // the bundle is one that containerd failed to remove
		return oci.delete(ctx, id)
	default:
		return err
	}
}

// missing reports whether it is certain that nothing is at path.
func missing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// An ociRuntime is runc, or a program in its place.
type ociRuntime struct {
	program string
	root    string // has a folder for each container
}

// ociRuntimes returns those that the bundled shim runs, as config.toml.tmpl names them.
func (c Config) ociRuntimes() []ociRuntime {
	all := []ociRuntime{{c.program("runc"), filepath.Join(c.runcRoot(), criNamespace)}}
	for _, h := range c.Handlers {
		if h.Binary != "" {
			all = append(all, ociRuntime{h.Binary, filepath.Join(c.runcRoot()+"-"+h.Name, criNamespace)})
		}
	}
	return all
}

// unstarted returns the IDs of containers whose program was not started. runc holds it
// back at a FIFO, which the start removes; before that the folder is empty. To ask runc
// would take a process for each look.
func (o ociRuntime) unstarted() ([]string, error) {
	ids, err := names(o.root)
	return slices.DeleteFunc(ids, func(id string) bool {
		if strings.HasPrefix(id, ".") {
			return true // no ID: the program's own
		}
		files, err := names(filepath.Join(o.root, id))
		return err != nil || len(files) > 0 && !slices.Contains(files, "exec.fifo")
	}), err
}

// delete kills a container, and removes its folder and its cgroups. Those that runc
// had not noted yet are empty, and go with the pod's.
func (o ociRuntime) delete(ctx context.Context, id string) error {
	out, err := exec.CommandContext(ctx, o.program, "--root", o.root, "delete", "--force", id).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s delete: %w: %s", o.program, err, bytes.TrimSpace(out))
	}
	return nil
}
