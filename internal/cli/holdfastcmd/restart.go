package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/standalone"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

func newRestart(g *global) *cobra.Command {
	var (
		f         upFlags
		namespace string
	)
	cmd := &cobra.Command{
		Use:   "restart [POD]",
		Short: "Restart the agent, or a pod",
		Long: `Replaces the agent with this binary and returns when the node is ready. Pods keep
running. The new agent runs in the background, with the environment and flags of
the old one, and reads the configuration file again. Flags that configure the
node replace all earlier ones. An agent that systemd runs is restarted through
its unit instead, with the unit's flags.

If the settings are invalid, or conflict with the host or the running pods, the
old agent keeps running. If the new agent fails nevertheless, one with the
previous settings is started, except under systemd, which retries the new ones.

With a pod's name, it stops that pod's containers gracefully and starts them
again, init containers first. The pod retains its UID and its volumes.`,
		Example: `  holdfast restart                      # after an upgrade or an edit of the configuration
  holdfast restart --config node.yaml
  holdfast restart web -n shop`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) == 0 && cmd.Flags().Changed("namespace"):
				return errors.New("--namespace needs the name of a pod")
			case len(args) > 0 && len(f.given()) > 0:
				return fmt.Errorf("%s: applies to the agent, not to a pod", flagNames(f.given()))
			}
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			if len(args) > 0 {
				return restartPod(cmd, g, namespace, strings.TrimPrefix(args[0], "pod/"))
			}
			return restartAgent(cmd, g, &f)
		},
	}
	f.bindSettings(cmd)
	cmd.Flags().BoolVarP(&f.verbose, "verbose", "v", false, "enable debug logging")
	cmd.Flags().StringVarP(&namespace, "namespace", "n", "default", "namespace of the pod")
	return cmd
}

func restartPod(cmd *cobra.Command, g *global, namespace, name string) error {
	in, err := g.open()
	if err == nil {
		err = checkAPI(in)
	}
	if err != nil {
		return err
	}
	if err := control.NewClient(in.ControlSocket()).RestartPod(cmd.Context(), namespace, name); err != nil {
		return fmt.Errorf("restart pod %s/%s: %w", namespace, name, err)
	}
	fmt.Fprintf(cmd.OutOrStdout(), "Pod %s/%s was restarted.\n", namespace, name)
	return nil
}

func restartAgent(cmd *cobra.Command, g *global, f *upFlags) error {
	cfg, err := f.settings(cmd, g) // the file may name the root directory
	if err != nil {
		return err
	}
	in, err := instance.Open(cfg.RootDir)
	if err != nil {
		return err
	}
	if unit := unitOf(cmd.Context(), in); unit != "" {
		if len(f.given()) > 0 || f.verbose {
			return fmt.Errorf("the node in %s takes its flags from %s: set HOLDFAST_ARGS in /etc/default/holdfast instead", in.Root, unit)
		}
		if err := checkUnitRestart(cmd.Context(), in, unit); err != nil {
			return fmt.Errorf("%s was not restarted: %w", unit, err)
		}
		if err := stopAgentBeside(cmd, in, unit); err != nil {
			return err
		}
		fmt.Fprintf(cmd.OutOrStdout(), "restarting %s; pods keep running\n", unit)
		return restartUnit(cmd, in, unit)
	}
	if cfg, err = f.resolve(cmd, g, ""); err == nil {
		err = doctor.Preflight(inspect.HostConfig(cfg))
	}
	pid := agentPID(in)
	switch {
	case err != nil:
		return err
	case pid == 0:
		return detach(cmd, cfg, f, os.Environ())
	}
	return replaceAgent(cmd, in, pid, cfg, f)
}

// replaceAgent replaces the process pid with an agent for cfg or, if that fails to start, with one
// that has the previous settings.
func replaceAgent(cmd *cobra.Command, in *instance.Instance, pid int, cfg nodeconfig.Config, f *upFlags) error {
	last, err := nodeconfig.LoadSaved(in)
	if err == nil {
		err = standalone.CheckRestart(cmd.Context(), in, last, cfg)
	}
	if err != nil {
		return fmt.Errorf("the agent was not restarted: %w", err)
	}
	env := os.Environ()
	// sudo drops variables that the agent was started with, such as its proxy.
	if old, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/environ"); len(old) > 0 {
		env = strings.Split(strings.TrimRight(string(old), "\x00"), "\x00")
	}
	if err := stopAgent(cmd, in, pid); err != nil {
		return err
	}
	failure := detach(cmd, cfg, f, env)
	if failure == nil || cmd.Context().Err() != nil || agentPID(in) != 0 || last.RootDir == "" {
		return failure
	}
	fmt.Fprintln(cmd.OutOrStdout(), "the new agent failed; starting one with the previous settings")
	last.RootDir = cfg.RootDir
	if err = nodeconfig.Save(in, last); err == nil { // the new agent may have saved its own
		err = detach(cmd, last, &upFlags{set: new(pflag.FlagSet), rollback: true, verbose: f.verbose}, env)
	}
	if err != nil {
		return fmt.Errorf("%w\nThe previous settings fail too: %w\nPods keep running, but without an agent or an API. Correct the cause and run \"holdfast up --detach%s\"", failure, err, rootDirFlag(in))
	}
	return fmt.Errorf("%w\nThe node runs with its previous settings again. Correct the new ones and repeat this command", failure)
}

// checkUnitRestart returns the errors that the unit's next start can be foreseen to have. It changes
// to the unit's working directory.
func checkUnitRestart(ctx context.Context, in *instance.Instance, unit systemdunit.Unit) error {
	if startsOtherNode(ctx, unit, in) {
		return fmt.Errorf(`it would start another node than the one in %s; if that is intended, run "holdfast down%s" and "systemctl start %s"`, in.Root, rootDirFlag(in), unit)
	}
	s, err := nextStart(ctx, unit)
	if err == nil && os.Chdir(s.dir) != nil || errors.Is(err, errOtherCommand) {
		return nil // only the start itself can tell
	}
	if err != nil {
		return err
	}
	cfg, err := s.flags.resolve(s.cmd, &s.global, unit)
	if err != nil || agentPID(in) == 0 {
		return err
	}
	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}
	return standalone.CheckRestart(ctx, in, last, cfg)
}

// agentStopTimeout is how long an agent may take to exit before it is killed, as under the unit.
const agentStopTimeout = 30 * time.Second

// stopAgent terminates the process pid and waits until it has released the instance.
func stopAgent(cmd *cobra.Command, in *instance.Instance, pid int) error {
	fmt.Fprintf(cmd.OutOrStdout(), "stopping process %d; pods keep running\n", pid)
	for _, signal := range []unix.Signal{unix.SIGTERM, unix.SIGKILL} {
		if err := unix.Kill(pid, signal); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("stop process %d: %w", pid, err)
		}
		if awaitRelease(cmd.Context(), in, pid) {
			return nil
		}
	}
	return fmt.Errorf("process %d still holds the node in %s after SIGKILL: see dmesg for a disk that hangs", pid, in.Root)
}

// stopAgentBeside stops an agent that was started by hand and keeps the unit from starting.
func stopAgentBeside(cmd *cobra.Command, in *instance.Instance, unit systemdunit.Unit) error {
	pid := agentPID(in)
	if main, _ := unit.MainPID(cmd.Context()); pid == 0 || pid == main {
		return nil
	}
	if err := unit.Stop(cmd.Context()); err != nil { // or its next attempt would race with the restart
		return err
	}
	return stopAgent(cmd, in, pid)
}

// awaitRelease reports whether the process pid releases the instance within agentStopTimeout.
func awaitRelease(ctx context.Context, in *instance.Instance, pid int) bool {
	ctx, cancel := context.WithTimeout(ctx, agentStopTimeout)
	defer cancel()
	for agentPID(in) == pid {
		if !retry.Sleep(ctx, agentPollInterval) {
			return false
		}
	}
	return true
}

// restartUnit starts or restarts the node's unit, and waits until the new agent is ready. systemctl
// would wait for as long as the unit retries a start that fails.
func restartUnit(cmd *cobra.Command, in *instance.Instance, unit systemdunit.Unit) error {
	ctx := cmd.Context()
	old, _ := unit.MainPID(ctx)
	if err := unit.RequestRestart(ctx); err != nil {
		return err
	}
	for started, seen := 0, time.Now(); retry.Sleep(ctx, agentPollInterval); {
		pid, _ := unit.MainPID(ctx)
		if pid != 0 {
			seen = time.Now()
		}
		ready, failure := checkReady(ctx, in.Root, pid)
		switch {
		case started != 0 && pid != started, time.Since(seen) > agentStopTimeout:
			return fmt.Errorf("the node exited during startup: see \"journalctl -u %s\"\n"+
				"Pods keep running, but without an agent or an API. The unit retries, so the node returns once you correct or revert its settings", unit)
		case pid == 0 || pid == old:
		case failure != nil:
			return failure
		case ready:
			fmt.Fprintln(cmd.OutOrStdout(), "The node is ready.")
			return nil
		default:
			started = pid
		}
	}
	return ctx.Err()
}
