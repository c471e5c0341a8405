package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/payload"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/supervisor"
)

// Where "holdfast install" puts the program and its unit. hack/package writes the unit for that path.
const (
	installedProgram = "/usr/local/bin/holdfast"
	installedUnit    = "/usr/local/lib/systemd/system/holdfast.service"
)

func newInstall() *cobra.Command {
	var noStart bool
	cmd := &cobra.Command{
		Use:   "install",
		Short: "Install this file as a systemd service, or upgrade to it",
		Long: `Copies this file to ` + installedProgram + `, sets up holdfast.service, and
starts it. On a host where it is installed already, this upgrades the node and
restarts no container.

It works with holdfast_VERSION_ARCH.bin from "make packages", which carries its
container runtime. The node's flags go into HOLDFAST_ARGS in
/etc/default/holdfast.`,
		Example: "  sudo ./holdfast_VERSION_amd64.bin install\n  sudo ./holdfast_VERSION_amd64.bin install --no-start",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			if cmd.Flags().Changed("root-dir") {
				return errors.New("install takes no --root-dir: put it into HOLDFAST_ARGS in /etc/default/holdfast")
			}
			return install(cmd.Context(), cmd.OutOrStdout(), !noStart)
		},
	}
	cmd.Flags().BoolVar(&noStart, "no-start", false, "install the files, but neither enable nor restart the service")
	return cmd
}

func install(ctx context.Context, out io.Writer, start bool) error {
	const self = "/proc/self/exe"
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
	unit, errUnit := fs.ReadFile(carried, string(supervisor.NodeUnit))
	program, errProgram := os.ReadFile(self)
	if err := errors.Join(errUnit, errProgram); err != nil {
		return err
	}
	// First, so that a damaged file or a full disk leaves the installed version working.
	fmt.Fprintln(out, "Unpacking the container runtime")
	if err := carried.Unpack(runtimehost.UnpackedDir(installedProgram)); err != nil {
		return fmt.Errorf("unpack the container runtime: %w", err)
	}
	if err := putFile(installedProgram, program, 0o755); err != nil {
		return err
	}
	if err := putFile(installedUnit, unit, 0o644); err != nil {
		return err
	}
	fmt.Fprintf(out, "Installed %s and %s\n", installedProgram, installedUnit)
	if !start {
		fmt.Fprintln(out, "To start the node: systemctl daemon-reload && systemctl enable --now holdfast")
		return nil
	}
	fmt.Fprintln(out, "Starting the node")
	if err := supervisor.NodeUnit.EnableAndRestart(ctx); err != nil {
		return fmt.Errorf(`%w (see "holdfast status"; without systemd, run "holdfast up --detach")`, err)
	}
	fmt.Fprintln(out, `The node runs, and starts at boot. Next: "holdfast status"`)
	return nil
}

func putFile(path string, content []byte, mode fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(path, content, mode)
}
