package upgrade

import (
	"bytes"
	"context"
	_ "embed" // the guard
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/payload"
	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// Where Install puts its files. hack/package writes the unit for these paths.
const (
	InstalledProgram = "/usr/local/bin/holdfast"
	installedGuard   = "/usr/local/bin/holdfast-guard"
	installedUnits   = "/usr/local/lib/systemd/system"
	installedShare   = "/usr/local/share/holdfast"
)

// TryCommand is the hidden command that calls Try.
const TryCommand = "try-upgrade"

// awaitSeconds is how long Install waits for the outcome of an upgrade. It outlasts the unit's start
// timeout, after which the guard undoes the upgrade.
const awaitSeconds = "720"

// self is this binary, even if its file has been replaced.
const self = "/proc/self/exe"

// guardScript is the guard: the script that retains the installed programs, and puts them back if an upgrade
// fails.
//
//go:embed holdfast-guard
var guardScript []byte

// InstallOptions modify an installation.
type InstallOptions struct {
	// Start restarts the unit, and waits for the outcome.
	Start bool
	// Environment, unless it is empty, replaces EnvironmentFile. See PrepareFlags.
	Environment Environment
}

// Install installs this binary and the unit. The binary must carry its runtime: containerd and the other
// bundled programs (see package payload). An upgrade that fails its check changes nothing.
func Install(ctx context.Context, unit systemdunit.Unit, options InstallOptions, out io.Writer) error {
	carried, err := payload.Open(self)
	if errors.Is(err, payload.ErrNone) {
		return errors.New(`this holdfast does not carry its runtime: install it with its package, or from a checkout with "make install"`)
	}
	if err != nil {
		return err
	}
	defer carried.Close() //nolint:errcheck // it was only read
	if _, err := os.Stat("/usr/bin/holdfast"); err == nil {
		return errors.New("/usr/bin/holdfast is installed, and this file would hide it: upgrade that package, or remove it first")
	}

	if err := installFiles(ctx, carried, unit, out); err != nil {
		return err
	}
	if err := installExamples(carried); err != nil {
		fmt.Fprintf(out, "Warning: cannot install the examples: %v\n", err) // the node does not need them
	} else {
		fmt.Fprintf(out, "Installed the examples in %s/examples\n", installedShare)
	}
	if options.Environment != "" {
		if err := options.Environment.write(); err != nil {
			return err
		}
		fmt.Fprintln(out, "Saved the flags in "+EnvironmentFile)
	}
	if !options.Start {
		fmt.Fprintln(out, "To start the node: systemctl daemon-reload && systemctl enable --now holdfast")
		return nil
	}

	fmt.Fprintln(out, "Starting the node")
	errStart := unit.EnableAndRestart(ctx)
	isUpgrade := DefaultState.read("root") != "" // The guard has retained the programs of a node.
	if isUpgrade {
		// The start may be retried, and the guard decides its outcome.
		errStart = runGuard(ctx, "await", awaitSeconds)
	}
	if errStart != nil {
		return fmt.Errorf(`%w (see "holdfast status"; without systemd, run "holdfast up --detach")`, errStart)
	}
	fmt.Fprintln(out, `The node runs, and starts at boot. Next: "holdfast status"`)
	return nil
}

// installFiles installs the runtime, the guard, the unit and the binary. It replaces the binary last, so
// that after a power cut a new binary always has a guard.
func installFiles(ctx context.Context, carried payload.Payload, unit systemdunit.Unit, out io.Writer) error {
	unitText, err := fs.ReadFile(carried, string(unit))
	if err != nil {
		return err
	}
	program, err := os.ReadFile(self)
	if err != nil {
		return err
	}

	fmt.Fprintln(out, "Unpacking the container runtime")
	err = carried.UnpackIf(runtimehost.UnpackedDir(InstalledProgram), func(runtimeDir string) error {
		if _, err := os.Stat(InstalledProgram); err == nil {
			fmt.Fprintln(out, "Checking the new version")
			if err := tryWithRuntime(ctx, runtimeDir); err != nil {
				return fmt.Errorf("the new version failed its check: %w", err)
			}
		}
		if err := putFile(installedGuard, guardScript, 0o755); err != nil {
			return err
		}
		return runGuard(ctx, "retain")
	})
	if err != nil {
		return fmt.Errorf("nothing was replaced or stopped: %w", err)
	}

	unitFile := filepath.Join(installedUnits, string(unit))
	if err := putFile(unitFile, unitText, 0o644); err != nil {
		return err
	}
	if err := putFile(InstalledProgram, program, 0o755); err != nil {
		return err
	}
	fmt.Fprintf(out, "Installed %s and %s\n", InstalledProgram, unitFile)
	return nil
}

// installExamples copies the examples that the manual uses.
func installExamples(carried fs.FS) error {
	return fs.WalkDir(carried, "examples", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(carried, name)
		if err != nil {
			return err
		}
		return putFile(filepath.Join(installedShare, name), content, 0o644)
	})
}

// tryWithRuntime calls Try in a process that uses the runtime in dir.
func tryWithRuntime(ctx context.Context, dir string) error {
	cmd := exec.CommandContext(ctx, self, TryCommand)
	cmd.Env = append(os.Environ(), "HOLDFAST_RUNTIME_DIR="+dir)
	return run(cmd, "Error: ")
}

// runGuard runs the installed guard with args.
func runGuard(ctx context.Context, args ...string) error {
	return run(exec.CommandContext(ctx, installedGuard, args...), "holdfast-guard: ")
}

// run runs a command. If that fails, the error is the command's output without its prefix.
func run(cmd *exec.Cmd, prefix string) error {
	out, err := cmd.CombinedOutput()
	if err == nil {
		return nil
	}
	message := strings.TrimPrefix(string(bytes.TrimSpace(out)), prefix)
	if message == "" {
		message = cmd.Path + ": " + err.Error()
	}
	return errors.New(message)
}

func putFile(path string, content []byte, mode fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(path, content, mode)
}
