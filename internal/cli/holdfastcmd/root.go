// Package holdfastcmd is the command line of holdfast: one file for each command that acts on a
// standalone node, and groups.go, which joins them with the commands of the cluster components.
package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/goflags"
	"github.com/holdfast-dev/holdfast/internal/cli/kubeletcmd"
	"github.com/holdfast-dev/holdfast/internal/cli/nodecleanupcmd"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// Exit codes.
const (
	exitFailed = 1
	// exitCannotRun means that check or diff could not run. For these commands, 1 reports a finding.
	exitCannotRun = 2
	// exitNotRunning means that the node is not running. systemctl has the same code for an inactive unit.
	exitNotRunning = 3
	// exitProblems means that a command such as status or doctor has found problems.
	exitProblems = 4
)

// exitError is an error with a specific exit code.
type exitError struct {
	code int
	err  error // nil if there is nothing more to print
}

func (e *exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

// Run runs a command line and returns its exit code. args begins with the binary's name, as os.Args does.
func Run(ctx context.Context, args []string) int {
	switch name := filepath.Base(args[0]); name {
	case "kubectl", "kubelet", "metrics-server": // invoked through a link of that name
		args = append([]string{args[0], name}, args[1:]...)
	case nodecleanupcmd.UpstreamName:
		args = append([]string{args[0], "node-cleanup"}, args[1:]...)
	case "local-provisioner", "local-volume-provisioner":
		args = append([]string{args[0], "provisioner"}, args[1:]...)
	}
	cmd := newCommand()
	// These commands replace upstream binaries whose long flags have one dash.
	if len(args) > 1 && (args[1] == "provisioner" || args[1] == "node-cleanup") {
		sub, _, _ := cmd.Find(args[1:2]) // Both commands exist, so Find cannot fail.
		args = goflags.Normalize(args, sub.LocalFlags())
	}
	cmd.SetArgs(args[1:])
	executed, err := cmd.ExecuteContextC(ctx)
	code := exitCode(err)
	if e, ok := errors.AsType[*exitError](err); ok {
		err = e.err
	}
	if err != nil && !errors.Is(err, kubeletcmd.ErrReported) {
		cli.PrintError(cmd.ErrOrStderr(), err)
		if in := selectedNode(executed); in.Root != instance.DefaultRoot && suggestsDefaultNode(err.Error(), executed.CommandPath()) {
			fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "In that command, write %q for this node.\n", in.Holdfast())
		}
	}
	return code
}

// exitCode returns the exit code of a command that returned err.
func exitCode(err error) int {
	if err == nil {
		return 0
	}
	if e, ok := errors.AsType[*exitError](err); ok {
		return e.code
	}
	return exitFailed
}

// global has the flags that every command shares.
type global struct {
	rootDir string
	// remote is zero unless the command has the flags of [global.addRemoteFlags], and one of them is given.
	remote clusterFlags
}

func newCommand() *cobra.Command {
	g := &global{}
	var showVersion bool
	cmd := &cobra.Command{
		Use:   "holdfast",
		Short: "A Kubernetes node in one binary",
		Long: `Holdfast runs pods on this host from a directory of manifests, with real
containers and the real Kubernetes API, and no control plane to install.`,
		Example: `  holdfast up --detach                     # start a node
  cp web.yaml /var/lib/holdfast/manifests  # run a pod
  holdfast status                          # applications and problems
  holdfast kubectl get pods -A             # the standard Kubernetes API`,
		TraverseChildren: true, // flags before "kubectl" belong to holdfast
		SilenceUsage:     true,
		SilenceErrors:    true,
		Args:             rejectUnknownCommand,
		PersistentPreRunE: func(*cobra.Command, []string) error {
			if g.rootDir == "" { // most likely an unset shell variable
				return errors.New("--root-dir is empty: give the node's directory, or omit the flag")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if showVersion {
				return printVersion(cmd.OutOrStdout(), cli.Table)
			}
			return cmd.Help()
		},

		SuggestionsMinimumDistance: 2,
	}
	root := os.Getenv("HOLDFAST_ROOT_DIR")
	if root == "" {
		root = instance.DefaultRoot
	}
	cmd.PersistentFlags().StringVar(&g.rootDir, "root-dir", root, "directory that contains all of the node's state; HOLDFAST_ROOT_DIR sets the default")
	cmd.Flags().BoolVar(&showVersion, "version", false, "print the versions of Holdfast and of the Kubernetes API inside")
	cmd.SetFlagErrorFunc(explainFlagError)
	addCommands(cmd, g)
	return cmd
}

// open returns the instance that the command acts on.
func (g *global) open() (*instance.Instance, error) {
	return instance.Open(g.rootDir)
}
