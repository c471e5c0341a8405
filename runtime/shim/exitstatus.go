package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/v2/pkg/shim"
)

// exitFile is the file in a bundle to which a shim writes the container's exit status.
const exitFile = "exit.json"

// An exitSaver copies the exit status of a container out of its bundle, before containerd deletes the bundle.
//
// A starting containerd deletes the tasks that have ended, and its CRI service then reports 255 for them. The
// node corrects that from the copy; see internal/runtimehost/exits.go. containerd calls Stop in a new process of
// the installed binary, so this also covers the containers of an older or a dead shim.
type exitSaver struct{ shim.Shim }

// Stop implements shim.Shim. The working directory is the bundle, and containerd logs the standard error.
func (s exitSaver) Stop(ctx context.Context, id string) (shim.StopStatus, error) {
	if err := saveExit(id); err != nil && !errors.Is(err, fs.ErrNotExist) { // A sandbox has no directory for the copy.
		fmt.Fprintln(os.Stderr, "cannot save the exit status:", err)
	}
	return s.Shim.Stop(ctx, id)
}

// saveExit copies the exit file to the CRI service's directory for the container, which is removed with the container.
func saveExit(id string) error {
	status, err := os.ReadFile(exitFile)
	if err != nil {
		return nil // The container still runs, has outlived its shim, or was stopped by the node.
	}
	workDir, err := os.Readlink("work")
	if err != nil {
		return err
	}
	return os.WriteFile(criPath(workDir, id, exitFile), status, 0o600)
}

// criPath returns a path in the CRI service's directory for a container. containerd's root directory and its state
// directory both have one, next to the task's directory io.containerd.runtime.v2.task/NAMESPACE/ID.
func criPath(taskDir, id, name string) string {
	return filepath.Join(taskDir, "..", "..", "..", "io.containerd.grpc.v1.cri", "containers", id, name)
}
