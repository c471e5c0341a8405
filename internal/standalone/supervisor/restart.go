package supervisor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/upflags"
	"github.com/holdfast-dev/holdfast/internal/standalone"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
)

// Restart replaces the node's agent with this binary, and waits until the node is ready. It leaves
// the old agent running if it can foresee that the new agent would fail.
func (s Supervisor) Restart(ctx context.Context, f *upflags.Flags) error {
	cfg, err := f.Settings() // the file may name the root directory
	if err != nil {
		return err
	}
	in, err := instance.Open(cfg.RootDir)
	if err != nil {
		return err
	}
	if err := in.CheckLocal(); err != nil {
		return err
	}

	if unit := unitOf(ctx, in); unit != "" {
		if len(f.Given()) > 0 || f.Verbose {
			return fmt.Errorf("the node in %s takes its flags from %s: edit its configuration file, or set HOLDFAST_ARGS in /etc/default/holdfast instead", in.Root, unit)
		}
		if err := s.checkUnitRestart(ctx, in, unit); err != nil {
			return fmt.Errorf("%s was not restarted: %w", unit, err)
		}
		if err := s.stopManualAgent(ctx, in, unit); err != nil {
			return err
		}
		fmt.Fprintf(s.Out, "restarting %s; pods keep running\n", unit)
		return s.restartUnit(ctx, in, unit)
	}
	if initPID := initOf(in); initPID != 0 {
		return s.restartInContainer(ctx, in, initPID, f)
	}

	cfg, err = f.Resolve("", s.Err)
	if err != nil {
		return err
	}
	if err := doctor.Preflight(inspect.HostConfig(cfg)); err != nil {
		return err
	}
	pid := agentPID(in)
	if pid == 0 {
		return s.detach(ctx, cfg, f, os.Environ())
	}
	return s.replaceAgent(ctx, in, pid, cfg, f)
}

// surviveInterruption lets the process outlast its terminal and one SIGINT or SIGTERM, until release is called. Each could
// otherwise leave the node without an agent.
func (s Supervisor) surviveInterruption(ctx context.Context) (release func()) {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, unix.SIGHUP, unix.SIGPIPE)
	interrupted, stop := signal.NotifyContext(ctx, unix.SIGINT, unix.SIGTERM)
	cancelNote := context.AfterFunc(interrupted, func() {
		stop()
		fmt.Fprintln(s.Err, "finishing the restart; a second Ctrl-C may leave the agent stopped")
	})
	return func() {
		cancelNote()
		stop()
		signal.Stop(hangups)
	}
}

// replaceAgent replaces the process pid with an agent for cfg. If that agent fails to start, it starts an
// agent with the previous settings.
func (s Supervisor) replaceAgent(ctx context.Context, in *instance.Instance, pid int, cfg nodeconfig.Config, f *upflags.Flags) error {
	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return fmt.Errorf("the agent was not restarted: %w", err)
	}
	if err := standalone.CheckRestart(ctx, in, last, cfg); err != nil {
		return fmt.Errorf("the agent was not restarted: %w", err)
	}

	env := os.Environ()
	// sudo drops variables that the agent was started with, such as its proxy.
	if old := environOf(pid); old != nil {
		env = old
	}

	defer s.surviveInterruption(ctx)()
	if err := s.stopAgent(ctx, in, pid); err != nil {
		return err
	}
	failure := s.detach(ctx, cfg, f, env)
	if failure == nil {
		return nil
	}

	isInterrupted := ctx.Err() != nil
	hasAgent := agentPID(in) != 0
	hasPreviousSettings := last.RootDir != ""
	if isInterrupted || hasAgent || !hasPreviousSettings {
		return failure
	}
	fmt.Fprintln(s.Out, "the new agent failed; starting one with the previous settings")
	last.RootDir = cfg.RootDir
	if err := s.rollBack(ctx, in, last, f.Verbose, env); err != nil {
		return fmt.Errorf("%w\nThe previous settings fail too: %w\nPods keep running, but without an agent or an API. Correct the cause and run %q", failure, err, in.UpCommand())
	}
	return fmt.Errorf("%w\nThe node runs with its previous settings again. Correct the new ones and repeat this command", failure)
}

// rollBack starts an agent with last, the settings before a restart that has failed.
func (s Supervisor) rollBack(ctx context.Context, in *instance.Instance, last nodeconfig.Config, verbose bool, env []string) error {
	if err := nodeconfig.Save(in, last); err != nil { // The agent that has failed may have saved its own settings.
		return err
	}
	f, err := upflags.Parse(nodeconfig.Invocation{}, in.Root)
	if err != nil {
		return err
	}
	f.Rollback = true
	f.Verbose = verbose
	return s.detach(ctx, last, f, env)
}

// checkUnitRestart returns the errors that the unit's next start can be foreseen to have.
func (s Supervisor) checkUnitRestart(ctx context.Context, in *instance.Instance, unit systemdunit.Unit) error {
	if startsOtherNode(ctx, unit, in) {
		return fmt.Errorf("it would start another node than the one in %s; if that is intended, run %q and %q", in.Root, in.DownCommand(), shellword.Command("systemctl start", string(unit)))
	}
	next, err := upflags.OfUnit(ctx, unit)
	if errors.Is(err, upflags.ErrOtherCommand) {
		return nil // The unit's flags are unknown, so nothing can be foreseen.
	}
	if err != nil {
		return err
	}
	cfg, err := next.Resolve(unit, s.Err)
	if err != nil {
		return err
	}
	if agentPID(in) == 0 {
		return nil
	}

	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}
	return standalone.CheckRestart(ctx, in, last, cfg)
}

// unitStarts is the number of starts after which restartUnit gives up: one with the present settings,
// and one with the last good settings.
const unitStarts = 2

// restartUnit starts or restarts the node's unit, and waits until the new agent is ready. systemctl
// would wait for as long as the unit retries a start that fails.
func (s Supervisor) restartUnit(ctx context.Context, in *instance.Instance, unit systemdunit.Unit) error {
	old, _ := unit.MainPID(ctx)
	if err := unit.RequestRestart(ctx); err != nil {
		return err
	}

	started := map[int]bool{} // the PIDs of the new agents
	lastSeen := time.Now()    // the last time at which there was an agent
	for retry.Sleep(ctx, agentPollInterval) {
		pid, _ := unit.MainPID(ctx)
		if pid != 0 {
			lastSeen = time.Now()
		}
		isNew := pid != 0 && pid != old
		if isNew {
			started[pid] = true
		}
		if len(started) > unitStarts || time.Since(lastSeen) > agentStopTimeout {
			return fmt.Errorf("the node exited during startup: see %q\n"+
				"Pods keep running, but without an agent or an API. The unit retries, so the node returns once you correct the cause",
				shellword.Command("journalctl").Flag("-u", string(unit)))
		}
		if !isNew {
			continue
		}
		ready, err := checkReady(ctx, in.Root, pid)
		if err != nil {
			return err
		}
		if ready {
			return s.reportRestart(ctx, in)
		}
	}
	return ctx.Err()
}

// reportRestart returns an error if the node has become ready only with its last good settings.
func (s Supervisor) reportRestart(ctx context.Context, in *instance.Instance) error {
	report, err := queryAgent(ctx, in)
	if err != nil {
		return err
	}
	for _, p := range report.Problems {
		if p.Code == health.SettingsFallback {
			return errors.New(p.Message)
		}
	}
	fmt.Fprintln(s.Out, "The node is ready.")
	return nil
}
