package holdfastcmd

import (
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/top"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

func newMetrics(g *global) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "metrics",
		Short:   "Inspect the metrics server",
		Long:    `Inspects the metrics server of this host's node, or of a cluster.`,
		Example: `  holdfast metrics status`,
		Args:    cli.NoCommand,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newMetricsStatus(g))
	return cmd
}

func newMetricsStatus(g *global) *cobra.Command {
	var (
		cluster  clusterFlags
		selector string
		format   cli.Format
	)
	cmd := &cobra.Command{
		Use:   "status [NODE]",
		Short: "Show the scrape status of each node",
		Long: `Shows for each node when the metrics server last scraped it, how long that took,
how many points it serves (the node and its containers) and how old they are.
Below the table, each kind of problem is explained with its remedy.

Exit code 4 means that a node is failing. One that is new or not ready is only
"Waiting".`,
		Example: `  holdfast metrics status
  holdfast metrics status --kubeconfig ~/.kube/config -l pool=gpu -o wide
  holdfast metrics status -o json | jq '.[] | select(.state == "Failing") | .name'`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			source, _, err := cluster.source(g)
			if err != nil {
				return err
			}
			nodes, err := source.Scrapes(cmd.Context(), selector)
			if err != nil {
				return err
			}
			if len(args) > 0 {
				nodes = slices.DeleteFunc(nodes, func(n v1alpha1.ScrapeStatus) bool { return n.Name != args[0] })
				if len(nodes) == 0 {
					return fmt.Errorf("the metrics server knows no node %q: omit the name to list all nodes", args[0])
				}
			}
			if err := top.PrintScrapes(cmd.OutOrStdout(), nodes, format, time.Now()); err != nil {
				return err
			}
			if slices.ContainsFunc(nodes, func(n v1alpha1.ScrapeStatus) bool { return n.State == v1alpha1.Failing }) {
				return &exitError{code: exitProblems}
			}
			return nil
		},
	}
	cluster.addTo(cmd)
	cmd.Flags().StringVarP(&selector, "selector", "l", "", "show only the nodes that match this label selector")
	cmd.Flags().VarP(&format, "output", "o", "output format")
	// This cannot fail: the flag exists.
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions([]string{string(cli.JSON), string(cli.YAML), string(cli.Wide)}, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}
