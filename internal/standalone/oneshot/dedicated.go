package oneshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/logging"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone"
	"github.com/holdfast-dev/holdfast/internal/standalone/teardown"
)

// markerFile marks a root directory as dedicated to one-shot runs. Only images persist in such a
// directory. The process that runs a pod there locks the file.
const markerFile = "state/single-pods"

func isDedicated(in *instance.Instance) bool {
	_, err := os.Stat(in.Path(markerFile))
	return err == nil
}

// onDedicatedNode starts a node, runs the pod on it and tears the node down.
func (run *Config) onDedicatedNode(ctx context.Context) (err error) {
	root := run.Node.RootDir
	if err := claimDir(root); err != nil {
		return err
	}
	release, err := run.lockDir(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }()

	if in, err := instance.Open(root); err == nil { // a previous run may have been killed
		if err := teardown.Down(ctx, in, func(string) {}); err != nil {
			return fmt.Errorf("stop an earlier run in %s: %w", root, err)
		}
		if err := resetDir(in); err != nil {
			return fmt.Errorf("clean up after an earlier run in %s: %w", root, err)
		}
	}

	run.Progress("starting a node in " + root)
	errRun := run.startAndRun(ctx)
	errTearDown := run.tearDown(context.WithoutCancel(ctx))
	return errors.Join(errRun, errTearDown)
}

// claimDir marks root as dedicated to one-shot runs. root must be empty or marked already. In the
// root directory of a regular node, that node's pods would start too.
func claimDir(root string) error {
	marker := filepath.Join(root, markerFile)
	if _, err := os.Stat(marker); err == nil {
		return nil
	}
	if _, err := instance.Open(root); !errors.Is(err, instance.ErrNone) {
		start := shellword.Command("holdfast up --detach").Flag("--root-dir", root)
		return errors.Join(fmt.Errorf("the node in %s is not running and has pods of its own: start it with %q, or give an empty directory", root, start), err)
	}
	entries, err := os.ReadDir(root)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if len(entries) > 0 {
		return fmt.Errorf("the directory %s is not empty and contains no node: give an empty one", root)
	}
	if err := os.MkdirAll(filepath.Dir(marker), 0o700); err != nil {
		return fmt.Errorf("create the root directory: %w", err)
	}
	return os.WriteFile(marker, nil, 0o600)
}

// lockDir waits until no other process runs a pod in the root directory, and excludes others until
// release is called or this process exits.
func (run *Config) lockDir(ctx context.Context) (release func() error, err error) {
	for reported := false; ; reported = true {
		f, err := os.OpenFile(filepath.Join(run.Node.RootDir, markerFile), os.O_RDWR, 0)
		if err != nil {
			return nil, err
		}
		lock, err := filelock.Take(f)
		if err == nil {
			return lock.Close, nil
		}
		if !errors.Is(err, filelock.ErrLocked) {
			return nil, err
		}
		if !reported {
			run.Progress("waiting for another process that is running a pod in " + run.Node.RootDir)
		}
		if err := sleep(ctx, pollInterval); err != nil {
			return nil, err
		}
	}
}

// startAndRun starts the node, runs the pod, and stops both.
func (run *Config) startAndRun(ctx context.Context) (err error) {
	cfg := run.Node
	cfg.APIPort = new(0)
	cfg.KubeletPort = new(0)
	cfg.Snapshots = nodeconfig.NoSnapshots()
	// The log is the run's output. A low limit would rotate a burst away before it has been copied.
	cfg.Kubelet.ContainerLogMaxFiles = cmp.Or(cfg.Kubelet.ContainerLogMaxFiles, new(int32(200)))

	logs := filepath.Join(cfg.RootDir, "logs")
	if err := os.MkdirAll(logs, 0o755); err != nil {
		return fmt.Errorf("create the log directory: %w", err)
	}
	log, err := os.OpenFile(filepath.Join(logs, "holdfast.log"), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o640)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	cfg.Log = logging.New(log, slog.LevelInfo)
	ready := make(chan *instance.Instance, 1)
	cfg.Ready = func(in *instance.Instance) { ready <- in }
	cfg, err = cfg.Complete()
	if err != nil {
		return err
	}

	running, stop := context.WithCancel(context.WithoutCancel(ctx)) // the node must outlive its pod
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- standalone.Run(running, cfg) }()
	select {
	case err := <-ended:
		return errors.Join(errors.New("the node exited during startup"), err)
	case <-ctx.Done():
		err = context.Cause(ctx)
	case in := <-ready:
		err = run.onNode(ctx, in)
		client := control.NewClient(in.ControlSocket())
		err = errors.Join(err, client.Down(running, func(string) {}))
	}
	stop()
	return errors.Join(err, <-ended)
}

// tearDown stops whatever still runs and removes the node. Unless the directory is temporary,
// images are retained.
func (run *Config) tearDown(ctx context.Context) error {
	root := run.Node.RootDir
	in, err := instance.Open(root)
	if errors.Is(err, instance.ErrNone) { // startup failed before the instance was created
		if run.Temporary {
			return filetree.Remove(root)
		}
		return nil
	}
	if err != nil {
		return err
	}
	if err := teardown.Down(ctx, in, func(string) {}); err != nil {
		return run.tearDownError(err)
	}
	if !run.Temporary {
		return resetDir(in)
	}
	if _, _, err := teardown.Uninstall(ctx, in, func(string) {}); err != nil {
		return run.tearDownError(err)
	}
	return filetree.Remove(root)
}

func (run *Config) tearDownError(err error) error {
	return fmt.Errorf("tear down the node in %s: %w (try %q)", run.Node.RootDir, err, shellword.Command("holdfast uninstall --yes").Flag("--root-dir", run.Node.RootDir))
}

// resetDir removes what pods left in a dedicated directory, so that the next run finds only images.
func resetDir(in *instance.Instance) error {
	var errs []error
	for _, dir := range []string{in.Path("etcd"), in.Path("kubelet"), in.Path("logs"), in.VolumesDir()} {
		errs = append(errs, mounttree.Remove(dir))
	}
	return errors.Join(errs...)
}
