package holdfastcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/logging"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	"github.com/holdfast-dev/holdfast/internal/linux/shutdownunit"
	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance/lastrun"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
	"github.com/holdfast-dev/holdfast/internal/standalone"
	"github.com/holdfast-dev/holdfast/internal/standalone/lastgood"
	"github.com/holdfast-dev/holdfast/internal/standalone/supervisor"
)

func newUp(g *global) *cobra.Command {
	var f upflags.Flags
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Run a node on this host",
		Long: `Runs a node: a private container runtime, the Kubernetes API, and a kubelet that
runs the pods in the manifest directory. It stays in the foreground unless
--detach is given.

Pods keep running through SIGTERM, a crash or an upgrade; the next "holdfast up"
adopts them. "holdfast down" stops them, and so does the shutdown of a host with
systemd. In a container of which this command is the main process, or whose entry
script waits for it, SIGTERM stops them too.

The node reads its settings from /etc/holdfast/config.yaml, if that exists.
Without any flag that configures the node, the flags of its last start apply;
--config "" selects the defaults. The node's name is fixed at its first start.

If an enabled systemd unit runs the node, --detach without other flags starts
that unit. If the unit has to use its last good settings, this command exits
with 1.`,
		Example: `  holdfast up --detach
  holdfast up --root-dir /srv/node --manifest-dir /srv/pods
  holdfast up --manifest-url https://config.example.com/edge-1.yaml
  holdfast up --api-port 0 --kubelet-port 0        # any free ports
  holdfast up --bind-address 192.168.1.5           # kubectl from other hosts
  holdfast up --config node.yaml`,
		RunE: func(cmd *cobra.Command, args []string) error { return up(cmd, g, &f, cobra.NoArgs(cmd, args)) },
	}
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return up(cmd, g, &f, err) })
	f.Bind(cmd.Flags())
	return cmd
}

// up runs the command. flagError is the error of its command line, if any. A start is unattended if a service
// manager or a container's init has started it, so that no operator would see an error. Such a start
// continues despite flagError, with the last good settings.
func up(cmd *cobra.Command, g *global, f *upflags.Flags, flagError error) (err error) {
	ctx := cmd.Context()
	g.applyTo(f, cmd)
	// Detach is the flag --detach. Detached is set in the background process that --detach starts.
	isChild := f.Detached || supervisor.HasInit()
	if flagError == nil && !isChild && endsContainer(f) {
		return upInContainer(cmd, f)
	}

	unit := systemdunit.Of(ctx, os.Getpid())
	isForeground := !f.Detach && !f.Detached
	unattended := isForeground && (supervisor.HasInit() || lastgood.Unattended(ctx, unit))
	var cfg nodeconfig.Config
	switch {
	case errors.Is(flagError, pflag.ErrHelp), flagError != nil && !unattended:
		return flagError
	case unattended:
		cfg, err = lastgood.Start{Flags: f, FlagError: flagError, Unit: unit, Registry: instance.DefaultRegistry}.Choose()
	default:
		cfg, err = f.Resolve(unit, cmd.ErrOrStderr())
	}
	if !f.Detach {
		defer func() { supervisor.RecordFailure(cmp.Or(cfg.RootDir, g.rootDir), err) }()
	}
	if err != nil {
		return err
	}

	if err := cli.NeedRoot(cmd); err != nil {
		return err
	}
	if f.Detach {
		return newSupervisor(cmd).Start(ctx, cfg, f)
	}
	// If another agent keeps running, the instance's lock rejects this one.
	if _, err := newSupervisor(cmd).Prepare(ctx, cfg); err != nil {
		return err
	}
	return runNode(cmd, cfg, f)
}

// endsContainer reports whether a container would end with this command.
func endsContainer(f *upflags.Flags) bool {
	if container.IsMainProcess() {
		return true
	}
	// After --detach, an entry script goes on to its next command.
	return !f.Detach && container.IsEntryScriptCommand()
}

// upInContainer runs the command as the main process of a container.
func upInContainer(cmd *cobra.Command, f *upflags.Flags) error {
	if f.Detach {
		return errors.New(`--detach would end the container, and the node with it: omit the flag, and use "docker run -d"`)
	}
	process := supervisor.Init{Root: cmp.Or(f.Root(), f.RootDir), Err: cmd.ErrOrStderr()}
	return exitWith(process.RunNode())
}

// exitWith returns the error for the exit code of a child process, which has printed its own message.
func exitWith(code int, err error) error {
	if err != nil || code == 0 {
		return err
	}
	return &exitError{code: code}
}

// applyTo adds the global flags of cmd to f.
func (g *global) applyTo(f *upflags.Flags, cmd *cobra.Command) {
	f.RootDir = g.rootDir
	f.RootDirGiven = cmd.Flags().Changed("root-dir")
}

// newSupervisor returns a supervisor that prints to the output of cmd.
func newSupervisor(cmd *cobra.Command) supervisor.Supervisor {
	out := cli.Escape(cmd.OutOrStdout())
	return supervisor.Supervisor{
		Out: out,
		Err: cmd.ErrOrStderr(),
		Detached: func(in *instance.Instance, cfg nodeconfig.Config, took time.Duration) {
			printWelcome(out, in, cfg, took)
		},
	}
}

// runNode runs the node in this process until a signal or "holdfast down". cfg must be complete.
func runNode(cmd *cobra.Command, cfg nodeconfig.Config, f *upflags.Flags) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), unix.SIGINT, unix.SIGTERM)
	defer stop()
	level := slog.LevelInfo
	if f.Verbose {
		level = slog.LevelDebug
	}
	out := cli.Escape(cmd.OutOrStdout())
	cfg.Log = logging.NewWithFatalHook(cmd.ErrOrStderr(), level, func(message string) {
		lastrun.Finish(cfg.RootDir, lastrun.Failed, errors.New(message))
	})
	start := time.Now()
	cfg.Progress = func(step string) {
		fmt.Fprintf(out, "%6.1fs  %s\n", time.Since(start).Seconds(), step)
	}
	cfg.Ready = func(in *instance.Instance) {
		supervisor.NotifyInit()
		if !f.Detached { // otherwise the foreground process prints it
			printWelcome(out, in, cfg, time.Since(start))
		}
	}
	if f.Detached {
		cfg.LogFile = supervisor.LogPath(cfg.RootDir)
		if err := os.Chdir("/"); err != nil { // a working directory would keep its filesystem busy
			return err
		}
	}
	err := standalone.Run(ctx, cfg)
	lastgood.RecordExit(cfg, time.Since(start), err)
	return err
}

// printWelcome prints the ready message and suggests next steps.
func printWelcome(w io.Writer, in *instance.Instance, cfg nodeconfig.Config, took time.Duration) {
	exe, _ := os.Executable() // without it the hints are generic
	holdfast := shellword.Command("", commandName(exe))
	var example string
	if !hasManifests(cfg) {
		example = fmt.Sprintf("  %s\n", shellword.Command("cp", firstExample(exe), cfg.ManifestDir))
	}
	fmt.Fprintf(w, `
The node is ready, after %.1f s.

  Manifests       %s
  Kubeconfig      %s

Try:
%s  %s
  %s

`, took.Seconds(), cfg.ManifestDir, in.Kubeconfig(), example,
		in.WithRootDir(holdfast).Arg("kubectl", "get", "pods").Flag("-A"), in.WithRootDir(holdfast.Arg("status")))
	if !shutdownunit.Available() && !supervisor.HasInit() {
		fmt.Fprintf(w, "This host does not run systemd. Stop the pods before you shut it down:\n  %s\n\n", in.WithRootDir(holdfast.Arg("down")))
	}
}
