package holdfastcmd

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/cli/dashboard"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

func newDashboard(g *global) *cobra.Command {
	var f clusterFlags
	var allNamespaces bool
	var port uint16
	cmd := &cobra.Command{
		Use:   "dashboard",
		Short: "Show the node, its pods and its disks in a browser",
		Long: `Serves a live, read-only view of problems, usage, pods, storage and manifests on
loopback, and prints its address. It runs until it is interrupted.

It shows this host's node, or the cluster that --kubeconfig or $KUBECONFIG
selects, with that kubeconfig's permissions. Anyone who has the address and can
reach the port sees the same. From another machine, use an SSH tunnel.`,
		Example: `  holdfast dashboard
  holdfast dashboard --kubeconfig ~/.kube/config --namespace shop
  ssh -tL 8001:localhost:8001 edge-1 sudo holdfast dashboard --port 8001`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			config, loader, err := f.load(g)
			if err != nil {
				return err
			}
			if !allNamespaces {
				f.namespace = cmp.Or(f.namespace, f.contextNamespace(loader))
			}
			server, err := dashboard.New(dashboard.Config{API: config, Namespace: f.namespace, Node: administeredNode(g, config)})
			if err != nil {
				return err
			}
			return serveDashboard(cmd, server, port)
		},
	}
	f.addTo(cmd)
	cmd.Flags().StringVarP(&f.namespace, "namespace", "n", "", "show only this namespace (default that of the kubeconfig's context, else all)")
	cmd.Flags().BoolVarP(&allNamespaces, "all-namespaces", "A", false, "show all namespaces, whatever the context names")
	cmd.Flags().Uint16Var(&port, "port", 0, "port on 127.0.0.1 (default any free port)")
	cmd.MarkFlagsMutuallyExclusive("namespace", "all-namespaces")
	return cmd
}

// administeredNode returns this host's node if config is that of its administrator and this user may read its files.
// Otherwise it returns nil, because the pages must show no more than the kubeconfig permits.
func administeredNode(g *global, config *rest.Config) *instance.Instance {
	in := ownNode(g, config)
	if in == nil || in.CheckAccess() != nil {
		return nil
	}
	admin, err := in.AdminConfig()
	if err != nil || !bytes.Equal(admin.CertData, config.CertData) || config.Impersonate.UserName != "" {
		return nil
	}
	return in
}

func serveDashboard(cmd *cobra.Command, server *dashboard.Server, port uint16) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	listener, err := listenForBrowser(ctx, port)
	if err != nil {
		return fmt.Errorf("%w (choose another with --port)", err)
	}
	done := make(chan error, 1)
	go func() { done <- server.Run(ctx, listener) }()

	slow := time.After(2 * time.Second)
	for {
		select {
		case <-slow:
			fmt.Fprintln(cmd.ErrOrStderr(), "Reading the cluster...")
		case <-server.Ready():
			fmt.Fprintln(cmd.OutOrStdout(), server.URL(listener))
			fmt.Fprintln(cmd.ErrOrStderr(), "Open this address in a browser. Press Ctrl+C to stop.")
			return <-done
		case err := <-done:
			return err
		}
	}
}
