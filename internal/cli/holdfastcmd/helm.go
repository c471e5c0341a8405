package holdfastcmd

import (
	"fmt"
	"os"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

func newHelm(g *global) *cobra.Command {
	return &cobra.Command{
		Use:   "helm [ARGUMENTS]",
		Short: "Helm, for this node",
		Long: `Runs the bundled Helm with the administrator's credentials for this node, unless
--kubeconfig or $KUBECONFIG selects another cluster. Flags of holdfast itself go
before "helm".

Change a release that has a HelmChart file by editing or removing that file,
which keeps its claims. "helm uninstall" deletes them, and erases their data.`,
		Example: `  holdfast helm list -A
  holdfast helm history -n shop shop
  holdfast helm show values oci://quay.io/jetstack/charts/cert-manager`,
		DisableFlagParsing: true,
		RunE: func(_ *cobra.Command, args []string) error {
			helm, err := helmchart.FindHelm()
			if err != nil {
				return err
			}
			// KUBECONFIG is set even if there is no node. Many of Helm's commands need no cluster, and the other
			// commands must not reach the cluster in ~/.kube/config.
			if os.Getenv("KUBECONFIG") == "" {
				in := instance.Instance{Root: g.rootDir}
				if err := os.Setenv("KUBECONFIG", in.Kubeconfig()); err != nil {
					return err
				}
			}

			err = syscall.Exec(helm, append([]string{"helm"}, args...), os.Environ()) // Exec returns only on failure.
			return fmt.Errorf("run %s: %w", helm, err)
		},
	}
}
