package holdfastcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/rand"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/logging"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone/oneshot"
	"github.com/holdfast-dev/holdfast/internal/standalone/oneshot/podrun"
	"github.com/holdfast-dev/holdfast/internal/standalone/supervisor"
)

// Exit codes of run that are not a container's own; package podrun has more.
const (
	exitInvalid  = 120
	exitTimeout  = 124
	exitRunError = 125
	exitSignal   = 128 // plus the signal's number
)

// runFlags are the flags of `holdfast run`.
type runFlags struct {
	files    []string
	archives []string
	config   string
	stdin    bool
	raw      bool
	wait     bool
	timeout  time.Duration
}

func newRun(g *global) *cobra.Command {
	var f runFlags
	cmd := &cobra.Command{
		Use:   "run -f FILE",
		Short: "Run one Pod or Job to completion and exit with its code",
		Long: `Runs a Pod or a Job, copies its containers' output to standard output, exits with
its exit code, and deletes it. Progress goes to standard error.

If a node is running in the root directory, the workload runs there. Otherwise a
temporary node is started under $TMPDIR or /var/tmp and removed afterwards. If
--root-dir names an empty directory, or one from an earlier run, the node is
started there and its images are kept; runs in one such directory are
serialized.

FILE contains exactly one Pod or Job, which may have a generateName. It may also
contain the objects that the workload needs (ConfigMaps, Secrets, claims and so
on), which are created before it and deleted after it. Existing objects are
never modified.

With several containers, each line begins with [CONTAINER]; in a parallel Job,
with [POD/CONTAINER]. Restarted containers and a Job's retries are followed. A
pod whose restartPolicy is Always, the default, runs until it is interrupted.

--stdin and --raw apply to the main container: the first, or the one named by the
annotation kubectl.kubernetes.io/default-container. With --raw, the output of
other containers goes to standard error.

Ctrl-C and SIGTERM stop the workload with its grace period and clean up. A second
signal exits immediately and prints how to remove what is left.

The exit code is 0 on success. Otherwise it is that of the container that failed
first (128 plus the number of the signal that killed it), in a Job that of the
last failed attempt, or:
  120  the file is invalid, or an object in it already exists
  121  an image could not be pulled
  122  the pod was unschedulable, rejected or evicted
  123  a container could not be created or started
  124  --timeout or activeDeadlineSeconds was exceeded
  125  the command line is invalid, or the node failed
  130  Ctrl-C (143: SIGTERM)`,
		Example: `  holdfast run -f test.yaml
  holdfast run -f job.yaml --timeout 10m --image-archive app.tar
  generate-pod | holdfast run -f - > output.txt
  holdfast run -f convert.yaml --stdin --raw < in.png > out.jpg
  holdfast run -f test.yaml --root-dir /var/cache/ci-node   # keeps the images
  holdfast run -f web.yaml --wait=false                     # on a running node`,
		Args: func(cmd *cobra.Command, args []string) error {
			if err := cobra.NoArgs(cmd, args); err != nil {
				return &exitError{exitRunError, err}
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runPod(cmd, g, &f)
		},
	}
	flags := cmd.Flags()
	flags.StringSliceVarP(&f.files, "file", "f", nil, "manifest, - for standard input; may be repeated")
	flags.StringSliceVar(&f.archives, "image-archive", nil, "archive of images to import first, as docker save writes it; may be repeated")
	flags.StringVar(&f.config, "config", "", "configuration file of the node, if one is started for the run")
	flags.BoolVar(&f.wait, "wait", true, "wait for completion; --wait=false creates the workload on a running node and returns")
	flags.BoolVarP(&f.stdin, "stdin", "i", false, "pass standard input to the main container")
	flags.BoolVar(&f.raw, "raw", false, "copy the main container's standard output and standard error separately, byte for byte")
	cli.DurationVar(flags, &f.timeout, "timeout", 0, "stop the workload after this time, such as 10m (default none)")
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return &exitError{exitRunError, err} })
	return cmd
}

// validate rejects flags that contradict each other.
func (f *runFlags) validate() error {
	switch {
	case f.stdin && slices.Contains(f.files, "-"):
		return errors.New("--stdin and -f - both read standard input: put the manifest in a file")
	case !f.wait && (f.stdin || f.raw):
		return errors.New("--stdin and --raw cannot be used with --wait=false")
	}
	return nil
}

func runPod(cmd *cobra.Command, g *global, f *runFlags) error {
	if err := f.validate(); err != nil {
		return &exitError{exitRunError, err}
	}
	// As a container's main process, this process acts as init, and runs the command again as its child.
	if container.IsMainProcess() && !supervisor.HasInit() {
		process := supervisor.Init{Root: g.rootDir, Err: cmd.ErrOrStderr()}
		code, err := process.RunCommand()
		if err != nil {
			return withExitCode(err)
		}
		return exitWith(code, nil)
	}

	docs, err := f.documents(cmd)
	if err != nil {
		return &exitError{exitInvalid, err}
	}
	run := oneshot.Config{Archives: f.archives, Options: podrun.Options{
		Documents: docs,
		Detach:    !f.wait,
		Raw:       f.raw,
		Stdout:    cmd.OutOrStdout(),
		Stderr:    cmd.ErrOrStderr(),
		Progress:  func(s string) { fmt.Fprintln(cli.Escape(cmd.ErrOrStderr()), s) },
	}}
	if f.stdin {
		run.Stdin = cmd.InOrStdin()
		// This call silences client-go, which logs an error if the container exits before the input ends.
		logging.New(io.Discard, slog.LevelError)
	}

	if err := run.Validate(); err != nil {
		return withExitCode(err)
	}
	if err := cli.NeedRoot(cmd); err != nil {
		return &exitError{exitRunError, err}
	}
	run.Node, err = f.settings()
	if err != nil {
		return &exitError{exitRunError, err}
	}
	if err := f.chooseRootDir(cmd, g, &run); err != nil {
		return &exitError{exitRunError, err}
	}

	// cleanupCommand is what the user must run if a second signal ends the process before it has cleaned up.
	var cleanupCommand atomic.Pointer[shellword.Line]
	run.OnCreated = func(workload manifest.Key) {
		kind := strings.ToLower(workload.Kind)
		run.Progress(fmt.Sprintf("%s %s/%s created", kind, workload.Namespace, workload.Name))
		hint := deleteCommand(run.Node.RootDir, workload)
		if run.Detach {
			run.Progress("follow it with: " + kubectlCommand(run.Node.RootDir, "logs").Flag("-f -n", workload.Namespace).Arg(kind+"/"+workload.Name).String())
			for _, d := range docs {
				run.Progress("remove it with: " + deleteCommand(run.Node.RootDir, d.Key).String())
			}
		}
		if !run.Temporary {
			cleanupCommand.Store(&hint)
		}
	}
	if run.Temporary {
		cleanupCommand.Store(new(shellword.Command("holdfast uninstall --yes").Flag("--root-dir", run.Node.RootDir)))
	}

	ctx, secondSignal, stop := f.interruptible(cmd)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- oneshot.Run(ctx, run) }()
	select {
	case err := <-ended:
		return withExitCode(err)
	case code := <-secondSignal: // exit without waiting for oneshot.Run
		err := errors.New("exited without cleaning up")
		if hint := cleanupCommand.Load(); hint != nil {
			err = fmt.Errorf("%w: remove what is left with: %s", err, *hint)
		}
		return &exitError{code, err}
	}
}

// kubectlCommand returns the command that runs kubectl for the node in root.
func kubectlCommand(root string, args ...string) shellword.Line {
	return shellword.Command("holdfast").Flag("--root-dir", root).Arg("kubectl").Arg(args...)
}

// deleteCommand returns the command that deletes an object of a node.
func deleteCommand(root string, key manifest.Key) shellword.Line {
	line := kubectlCommand(root, "delete", strings.ToLower(key.Kind), key.Name)
	if key.Namespace != "" {
		line = line.Flag("-n", key.Namespace)
	}
	return line
}

// withExitCode gives err the exit code that it carries, or exitRunError.
func withExitCode(err error) error {
	if err == nil {
		return nil
	}
	type coded interface {
		error
		ExitCode() int
	}
	if e, ok := errors.AsType[coded](err); ok {
		return &exitError{e.ExitCode(), err}
	}
	if e, ok := errors.AsType[*exitError](err); ok {
		return &exitError{e.code, err}
	}
	return &exitError{exitRunError, err}
}

// documents reads and validates the manifests.
func (f *runFlags) documents(cmd *cobra.Command) ([]manifest.Document, error) {
	if len(f.files) == 0 {
		return nil, errors.New("give the manifest with -f FILE, or -f - for standard input")
	}
	parser := apikinds.NewParser().WithNameGenerator(func(prefix string) string { return prefix + rand.String(5) })
	var docs []manifest.Document
	for _, file := range f.files {
		data, err := readInput(cmd.InOrStdin(), file)
		if err != nil {
			return nil, err
		}
		if file == "-" {
			file = "standard input"
		}
		result := parser.Parse(file, data)
		for _, d := range result.Documents {
			result.Problems = append(result.Problems, manifest.CheckRunnable(d)...)
			if d.IsEncrypted() {
				result.Problems = append(result.Problems, d.Problem(manifest.ReasonRejected, manifest.SOPSField,
					"this command does not decrypt Secrets", "use: sops --decrypt FILE | holdfast run -f -"))
			}
		}
		if len(result.Problems) > 0 {
			lines := []error{fmt.Errorf("%s is invalid; nothing was started", file)}
			for _, problem := range result.Problems {
				lines = append(lines, errors.New(problem.String()))
			}
			return nil, errors.Join(lines...)
		}
		docs = append(docs, result.Documents...)
	}
	return docs, nil
}

// readInput returns the content of a file, or of stdin for "-".
func readInput(stdin io.Reader, file string) ([]byte, error) {
	in := stdin
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		in = f
	}
	data, err := io.ReadAll(io.LimitReader(bufio.NewReader(in), manifest.MaxFileSize+1)) // the parser rejects a larger file
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	return data, nil
}

// settings returns the configuration of a node that is started for the run.
func (f *runFlags) settings() (nodeconfig.Config, error) {
	if f.config == "" {
		return nodeconfig.Config{}, nil
	}
	cfg, err := nodeconfig.Load(f.config)
	if err != nil {
		return cfg, err
	}
	for field, set := range map[string]bool{
		"rootDir": cfg.RootDir != "", "manifestDir": cfg.ManifestDir != "", "apiPort": cfg.APIPort != nil, "kubeletPort": cfg.KubeletPort != nil,
		"containerRuntimeEndpoint": cfg.ContainerRuntimeEndpoint != "", "manifestRepository": cfg.ManifestRepository.IsSet(),
	} {
		if set {
			return cfg, fmt.Errorf("configuration %s: %s cannot be set for the node of a single run: remove it", f.config, field)
		}
	}
	return cfg, nil
}

// chooseRootDir sets the root directory of the run. It is the running node's directory, the directory
// that the user named, or a new temporary directory.
func (f *runFlags) chooseRootDir(cmd *cobra.Command, g *global, run *oneshot.Config) error {
	named := cmd.Flags().Changed("root-dir") || os.Getenv("HOLDFAST_ROOT_DIR") != ""
	running := false
	if in, err := g.open(); err == nil {
		_, running = in.Running()
	}
	if running && f.config != "" {
		return fmt.Errorf("--config applies to a node that is started for the run, but one is running in %s: omit the flag", g.rootDir)
	}
	if named || running || run.Detach {
		root, err := filepath.Abs(g.rootDir)
		run.Node.RootDir = root
		return err
	}

	parent := os.Getenv("TMPDIR")
	if parent == "" {
		parent = "/var/tmp" // images are large, and /tmp is often a tmpfs
		if _, err := os.Stat(g.rootDir); err == nil && container.Detect() == container.Application {
			// In a container the root directory is a volume. The container's own filesystem cannot store images.
			parent = g.rootDir
		}
	}
	root, err := os.MkdirTemp(parent, "holdfast-run-")
	run.Node.RootDir = root
	run.Temporary = true
	return err
}

// interruptible returns a context that is cancelled at the first signal or at the
// timeout. The context's cause carries the exit code. secondSignal receives the exit code
// for a second signal.
func (f *runFlags) interruptible(cmd *cobra.Command) (ctx context.Context, secondSignal <-chan int, stop func()) {
	ctx, cancel := context.WithCancelCause(cmd.Context())
	cancelTimeout := func() {}
	if f.timeout > 0 {
		ctx, cancelTimeout = context.WithTimeoutCause(ctx, f.timeout, &exitError{exitTimeout, fmt.Errorf("not finished within %v (--timeout)", f.timeout)})
	}

	signals := make(chan os.Signal, 2) // buffers both signals
	signal.Notify(signals, unix.SIGINT, unix.SIGTERM, unix.SIGHUP)
	// Turn SIGPIPE into a write error, so that a closed pipe does not skip the cleanup.
	brokenPipe := make(chan os.Signal, 1)
	signal.Notify(brokenPipe, unix.SIGPIPE)

	second := make(chan int, 1)
	done := make(chan struct{})
	var listener sync.WaitGroup
	listener.Go(func() {
		for first := true; ; first = false {
			select {
			case <-done:
				return
			case s := <-signals:
				number, _ := s.(unix.Signal)
				code := exitSignal + int(number)
				if !first {
					second <- code
					return
				}
				cancel(&exitError{code, fmt.Errorf("interrupted by %s", unix.SignalName(number))})
			}
		}
	})
	return ctx, second, func() {
		signal.Stop(signals)
		signal.Stop(brokenPipe)
		close(done)
		listener.Wait()
		cancelTimeout()
		cancel(nil)
	}
}
