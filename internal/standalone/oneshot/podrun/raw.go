package podrun

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/standalone/oneshot/rawstdio"
)

// These are paths in the main container (see [Options.Raw]) of a raw run. That container starts a helper
// binary, which passes its output to a [rawstdio.Relay] on the host.
const (
	helperPath = "/.holdfast-run/helper"
	socketPath = "/.holdfast-run/socket"
)

// RawHost is what a raw run needs from the node's host.
type RawHost struct {
	// Helper is a static binary that implements [rawstdio.Subcommand].
	Helper string
	// RunDir is where a private directory for the socket is created.
	RunDir string
	// ImageCommand returns the entrypoint and default arguments of an image that is present.
	ImageCommand func(ctx context.Context, image string) (entrypoint, cmd []string, err error)
}

// rawOutput is the running relay of a raw run.
type rawOutput struct {
	dir   string
	relay *rawstdio.Relay // nil after close
	done  chan struct{}   // closed when the relay has returned
}

// startRaw starts the relay and makes the main container connect to it, if the run is raw.
func (s *session) startRaw(ctx context.Context) error {
	if !s.cfg.Raw {
		return nil
	}
	dir, err := os.MkdirTemp(s.cfg.RawHost.RunDir, "run-")
	if err != nil {
		return failf(CodeFailed, "create the socket for raw output: %w", err)
	}
	socket := filepath.Join(dir, "socket")
	original := *s.plan.main
	relay, err := rawstdio.Listen(rawstdio.Config{
		Socket: socket,
		Stdout: s.cfg.Stdout,
		Stderr: s.cfg.Stderr,
		Args:   func(ctx context.Context) ([]string, error) { return s.cfg.RawHost.imageArgs(ctx, &original) },
	})
	if err != nil {
		return failf(CodeFailed, "create the socket for raw output: %w", errors.Join(err, filetree.Remove(dir)))
	}
	injectHelper(s.plan.spec, s.plan.main, s.cfg.RawHost.Helper, socket)
	s.raw = &rawOutput{dir: dir, relay: relay, done: make(chan struct{})}
	s.workers.Go(func() {
		defer close(s.raw.done)
		err := relay.Run(ctx)
		if _, ok := errors.AsType[*rawstdio.StartError](err); ok {
			s.failOutput(failf(CodeStart, "container %s could not be started: %w", original.Name, err))
		} else if err != nil && ctx.Err() == nil {
			s.failOutput(failf(CodeFailed, "copy the output of container %s: %w", original.Name, err))
		}
	})
	return nil
}

// close waits for the rest of the output and removes the socket. It has no timeout,
// because the reader of the output may be slow. It does nothing if r is nil or closed.
func (r *rawOutput) close() error {
	if r == nil || r.relay == nil {
		return nil
	}
	err := r.relay.Close()
	r.relay = nil
	<-r.done
	return errors.Join(err, filetree.Remove(r.dir))
}

// injectHelper makes container c of spec start through the helper. The command and
// the arguments remain in the spec, so that the kubelet expands $(VAR) in them.
func injectHelper(spec *v1.PodSpec, c *v1.Container, helper, socket string) {
	mount := func(name, hostPath string, kind v1.HostPathType, path string) {
		spec.Volumes = append(spec.Volumes, v1.Volume{Name: name, VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: hostPath, Type: &kind}}})
		c.VolumeMounts = append(c.VolumeMounts, v1.VolumeMount{Name: name, MountPath: path, ReadOnly: true})
	}
	mount("holdfast-run-helper", helper, v1.HostPathFile, helperPath)
	mount("holdfast-run-socket", socket, v1.HostPathSocket, socketPath)
	c.Command = slices.Concat([]string{helperPath, rawstdio.Subcommand, socketPath}, c.Command)
}

// imageArgs returns the part of c's command line that comes from its image. As in
// any pod, command replaces the entrypoint and the default arguments, and args
// replaces only the latter.
func (h RawHost) imageArgs(ctx context.Context, c *v1.Container) ([]string, error) {
	if len(c.Command) > 0 {
		return nil, nil
	}
	entrypoint, cmd, err := h.ImageCommand(ctx, c.Image)
	if err != nil {
		return nil, fmt.Errorf("read the entrypoint of image %s: %w", c.Image, err)
	}
	// A Dockerfile clears an inherited entrypoint with a single empty string.
	if slices.Equal(entrypoint, []string{""}) {
		entrypoint = nil
	}
	if len(c.Args) > 0 {
		return entrypoint, nil
	}
	return slices.Concat(entrypoint, cmd), nil
}
