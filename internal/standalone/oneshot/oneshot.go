// Package oneshot provides the node for `holdfast run`: the one that is running
// in the root directory, or a dedicated one that lives for a single run. Package
// podrun runs the pod on it.
package oneshot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/internal/standalone/oneshot/podrun"
)

// Config describes one run.
type Config struct {
	podrun.Options

	// Node is the node to start if none is running in Node.RootDir. Only RootDir is required.
	Node nodeconfig.Config
	// Temporary removes the root directory with the node. Otherwise the node is stopped and its
	// images are retained.
	Temporary bool
	// Archives are image archives to import before the pod is created.
	Archives []string
}

// Run runs one Pod or Job on the node in the root directory or, if none is running, on a node that it
// starts and tears down. The error may wrap a *podrun.Failure, which carries the exit code. When
// ctx is done, the pod is stopped gracefully and everything is removed; the error is then ctx's
// cause.
func Run(ctx context.Context, run Config) error {
	in, err := instance.Open(run.Node.RootDir)
	switch {
	case errors.Is(err, instance.ErrNone):
		// The run creates a node.
	case err != nil:
		return err
	case isDedicated(in):
		// A node that is running there belongs to another run, and stops with that run.
	default:
		if _, running := in.Running(); running {
			if err := awaitReady(ctx, in, run.Progress); err != nil {
				return err
			}
			return run.onNode(ctx, in)
		}
	}
	if run.Detach {
		return fmt.Errorf("no node is running in %s, so the pod cannot be left running: start one with \"holdfast up --detach\", or wait for the pod", run.Node.RootDir)
	}
	return run.onDedicatedNode(ctx)
}

// onNode runs the pod on a node that is ready.
func (run *Config) onNode(ctx context.Context, in *instance.Instance) (err error) {
	cfg, err := in.AdminConfig()
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return err
	}
	objects, err := dynamic.NewForConfig(cfg)
	if err != nil {
		return err
	}

	var rawHost podrun.RawHost
	if run.Raw {
		rawHost, err = newRawHost(in)
		if err != nil {
			return err
		}
	}
	runner, err := podrun.New(podrun.Config{
		Options: run.Options,
		Client:  client,
		Objects: objects,
		REST:    cfg,
		LogDir:  in.Path("logs", "pods"),
		RawHost: rawHost,
	})
	if err != nil {
		return err
	}

	unpin, err := run.importArchives(ctx, in)
	defer func() { err = errors.Join(err, unpin(context.WithoutCancel(ctx))) }()
	if err != nil {
		return err
	}
	return runner.Run(ctx)
}

// importArchives imports the image archives. The images are protected from garbage collection until
// unpin is called. The caller must call unpin even after an error.
func (run *Config) importArchives(ctx context.Context, in *instance.Instance) (unpin func(context.Context) error, err error) {
	var refs []string
	if len(run.Archives) == 0 {
		return func(context.Context) error { return nil }, nil
	}
	cfg := nodeconfig.RuntimeHost(in, slog.New(slog.DiscardHandler), nil)
	cfg.RuntimeDir, err = runtimehost.FindRuntimeDir()
	host := runtimehost.New(cfg)
	unpin = func(ctx context.Context) error {
		var errs []error
		for _, ref := range refs {
			errs = append(errs, host.Pin(ctx, ref, false))
		}
		return errors.Join(errs...)
	}
	if err != nil {
		return unpin, err
	}
	for _, path := range run.Archives {
		run.Progress("importing " + path)
		images, err := importArchive(ctx, host, path)
		if err != nil {
			return unpin, &podrun.Failure{Code: podrun.CodeImage, Err: fmt.Errorf("image archive %s: %w", path, err)}
		}
		for _, img := range images {
			refs = append(refs, img.Ref)
		}
	}
	return unpin, nil
}

// importArchive imports the images of one archive that the runtime lacks, and returns all of the
// archive's images.
func importArchive(ctx context.Context, host *runtimehost.Host, path string) (images []ociimage.Named, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	archive, err := ociimage.ReadArchive(f, "")
	if err != nil {
		return nil, err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	return archive.Images, host.Import(ctx, f, archive.Images)
}

// pollInterval is the interval for polling a node that another process starts or stops.
const pollInterval = 100 * time.Millisecond

// awaitReady waits for a node that another process is starting.
func awaitReady(ctx context.Context, in *instance.Instance, progress func(string)) error {
	client := control.NewClient(in.ControlSocket())
	for reported := false; ; reported = true {
		report, err := client.Report(ctx)
		switch {
		case err == nil && report.Ready:
			return nil
		case err != nil && !errors.Is(err, control.ErrNotRunning):
			return fmt.Errorf("query the node in %s: %w", in.Root, err)
		}
		if _, running := in.Running(); !running {
			return fmt.Errorf("the node in %s exited while starting: try again", in.Root)
		}
		if !reported {
			progress("waiting for the node in " + in.Root + " to be ready")
		}
		if err := sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}
