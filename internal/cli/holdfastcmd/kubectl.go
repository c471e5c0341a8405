package holdfastcmd

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/component-base/cli"
	"k8s.io/component-base/logs"
	"k8s.io/kubectl/pkg/cmd"
	"k8s.io/kubectl/pkg/cmd/util"
)

// newKubectl returns the embedded kubectl, pointed at this node unless the user selects another
// cluster.
func newKubectl(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "kubectl [ARGUMENTS]",
		Short: "kubectl, for this node",
		Long: `Runs the embedded kubectl with the administrator's credentials for this node,
unless --kubeconfig, --server or $KUBECONFIG selects another cluster. Flags of
holdfast itself go before "kubectl".`,
		Example: `  holdfast kubectl get pods -A
  holdfast kubectl logs -f web-edge-1
  holdfast --root-dir /srv/node kubectl describe node`,
		DisableFlagParsing: true,
		RunE: func(c *cobra.Command, args []string) error {
			if os.Getenv("KUBECONFIG") == "" && !namesCluster(args) {
				in, err := g.open()
				if err != nil {
					return err
				}
				if err := checkAPI(in); err != nil { // help and other offline commands still work
					fmt.Fprintf(c.ErrOrStderr(), "Note: %v\n", err)
				}
				if err := os.Setenv("KUBECONFIG", in.Kubeconfig()); err != nil {
					return err
				}
			}
			return runKubectl(c.Context(), args)
		},
	}
}

// runKubectl runs kubectl's command tree as its main function does. kubectl reads os.Args to set up
// logging and find plugins, and on error exits the process with its own message and code.
func runKubectl(ctx context.Context, args []string) error {
	os.Args = append([]string{"kubectl"}, args...)
	if _, err := logs.GlogSetter(cmd.GetLogVerbosity(os.Args)); err != nil {
		return fmt.Errorf("set kubectl's verbosity: %w", err)
	}
	kubectl := cmd.NewDefaultKubectlCommand()
	kubectl.SetContext(ctx)
	if err := cli.RunNoErrOutput(kubectl); err != nil {
		util.CheckErr(err)
	}
	return nil
}

// namesCluster reports whether kubectl's arguments select a cluster.
func namesCluster(args []string) bool {
	for _, arg := range args {
		if arg == "--" {
			break // the rest is the command of a container
		}
		for _, flag := range []string{"--kubeconfig", "--server", "-s"} {
			if arg == flag || strings.HasPrefix(arg, flag+"=") {
				return true
			}
		}
	}
	return false
}
