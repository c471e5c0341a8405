package holdfastcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/top"
)

// topFlags are the flags of the `holdfast top` subcommands.
type topFlags struct {
	clusterFlags
	node          string
	allNamespaces bool
	sortBy        string
	watch         bool
	interval      time.Duration
	format        cli.Format
	window        top.Window

	// These three are not flags. One of them is set, and identifies the subcommand.
	nodes   bool
	pods    bool
	volumes bool

	// claims takes the volumes from the metrics server instead of the kubelets.
	claims bool

	containers bool
	by         string // the grouping of totals; empty for pods
}

// showReport sorts and writes a report.
type showReport func(io.Writer, *top.Report) error

// newTop returns "top", which is "top pods" under a shorter name, and has the subcommands.
func newTop(g *global) *cobra.Command {
	cmd := newTopPods(g)
	cmd.Use = "top [APP | WORKLOAD | POD]"
	cmd.Aliases = nil
	cmd.Short = "Show the resource usage of nodes, pods and volumes"
	cmd.Long = `Shows the current usage of nodes, pods and volumes, as their kubelets report it.
No add-on is needed. Holdfast's metrics server, which "holdfast up" includes,
adds the columns for requests, limits, growth and history.

With a name or a flag in place of a subcommand, it is "holdfast top pods".

It queries this host's node, or the cluster that --kubeconfig or $KUBECONFIG
selects. A cluster's nodes are queried through the API, which requires the
permission "get" on "nodes/proxy".`
	cmd.Example = `  holdfast top shop
  holdfast top deployment/db
  holdfast top nodes
  holdfast top pods -A --sort-by memory --window 1h
  holdfast top pods -A --by namespace
  holdfast top volumes -A --sort-by full --watch`

	showPods := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 && givenFlag(cmd) == "" {
			return cmd.Help()
		}
		return showPods(cmd, args)
	}

	for _, sub := range []*cobra.Command{newTopNodes(g), newTopPods(g), newTopVolumes(g)} {
		// Cobra gives the flags before a subcommand to its parent, where they would have no effect.
		sub.PreRunE = func(*cobra.Command, []string) error {
			if name := givenFlag(cmd); name != "" {
				return fmt.Errorf("--%s must come after %q", name, sub.Name())
			}
			return nil
		}
		cmd.AddCommand(sub)
	}
	return cmd
}

// givenFlag returns the name of one of the command's own flags that the command line sets, or "".
func givenFlag(cmd *cobra.Command) (name string) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Changed {
			name = f.Name
		}
	})
	return name
}

func newTopNodes(g *global) *cobra.Command {
	f := topFlags{nodes: true}
	cmd := &cobra.Command{
		Use:   "nodes [NAME]",
		Short: "Show the resource usage of nodes",
		Long: `Shows each node's CPU usage and memory working set, and the usage of the
filesystem of its kubelet directory, with its growth and the time until it is full.

CPU% and MEMORY% are of the node's allocatable amount, as in kubectl. The usage
includes the system's, so they can exceed 100%.

Exit code 1 means that a node did not respond; the others are shown.`,
		Example: `  holdfast top nodes
  holdfast top nodes --sort-by disk -o wide
  holdfast top nodes -o json | jq '.[].memory.workingSetBytes'`,
		Aliases: []string{"node"},
	}
	f.add(g, cmd, top.NodeOrders, func(w io.Writer, r *top.Report) error {
		top.SortNodes(r.Nodes, f.sortBy)
		return top.PrintNodes(w, r.Nodes, f.format)
	})
	return cmd
}

func newTopPods(g *global) *cobra.Command {
	f := topFlags{pods: true}
	cmd := &cobra.Command{
		Use:   "pods [APP | WORKLOAD | POD]",
		Short: "Show the resource usage of pods",
		Long: `Shows each pod's CPU usage, memory working set and ephemeral storage: its
containers' writable layers and logs, and its ephemeral volumes. CPU/REQ, CPU/LIM,
MEM/REQ and MEM/LIM are usage as a percentage of the request and the limit.
READ/S and WRITTEN/S are disk I/O, and with --window READ and WRITTEN are its
totals. THROTTLED is the share of CPU periods in which the limit was used up.

With --by it shows totals from the metrics server instead, which the role "view"
allows. MEASURED is how many of the pods a total covers. A --window of over an
hour shows workloads.

Exit code 1 means that a node did not respond; the other nodes' pods are shown.`,
		Example: `  holdfast top pods
  holdfast top pods shop
  holdfast top pods -A --sort-by cpu --watch
  holdfast top pods web-edge-1 --containers --window 15m
  holdfast top pods -A --by workload --window 7d
  holdfast top pods -A --window 1d --sort-by written
  holdfast top pods -n web -o json | jq '.[].cpu.usageNanoCores'`,
		Aliases: []string{"pod"},
	}
	f.add(g, cmd, top.PodOrders, func(w io.Writer, r *top.Report) error {
		if f.containers {
			all := top.Containers(r.Pods)
			top.SortContainers(all, f.sortBy)
			return top.PrintContainers(w, all, f.format)
		}
		top.SortPods(r.Pods, f.sortBy)
		return top.PrintPods(w, r.Pods, f.format)
	})
	f.addNamespace(cmd)
	cmd.Flags().BoolVar(&f.containers, "containers", false, "show each container; its storage is its writable layer and its logs")
	cmd.Flags().StringVar(&f.by, "by", "", "show totals by "+strings.Join(top.Groupings, " or "))
	completeWords(cmd, "by", top.Groupings...)
	cmd.MarkFlagsMutuallyExclusive("by", "containers")
	return cmd
}

func newTopVolumes(g *global) *cobra.Command {
	f := topFlags{volumes: true}
	cmd := &cobra.Command{
		Use:   "volumes [APP | WORKLOAD | POD]",
		Short: "Show the disk usage of volumes",
		Long: `Shows the usage of each claim and scratch volume of each pod. SIZE is the size
of a provisioned claim or an emptyDir's limit, and otherwise the filesystem's.
FULL is used / (used + available), as in df. It exceeds 100% if a volume has
outgrown a size that nothing enforces. "holdfast disks" also lists the claims
that no running pod uses.

-o wide adds the volumes of tokens, Secrets and ConfigMaps, inodes, and the
method by which usage was measured:

  quota        from the filesystem's quota accounting
  filesystem   the volume is a filesystem of its own
  walk         by walking its files
  device       a block device; only its size is known
  driver       reported by its CSI driver

The age is that of the measurement; "stale" means that the last attempt failed
or is hanging. Kind and method are unknown on nodes that run another kubelet.

For a persistent volume, GROWTH is its trend in the last hour or the --window,
and FULL-IN is how long its space lasts. A dash means that there is no trend.

With --claims, or for a user who is not authorized to query kubelets, it shows
the persistent volumes known to Holdfast's metrics server. That is one request
for a cluster of any size, and the role "view" allows it.

Exit code 1 means that a node did not respond; the other nodes' volumes are shown.`,
		Example: `  holdfast top volumes -A
  holdfast top volumes db-0 --window 1h
  holdfast top volumes -A --claims --kubeconfig ~/.kube/config
  holdfast top volumes -A --sort-by full --watch
  holdfast top volumes -A -o json | jq '.[] | [.podRef.name, .name, .usedBytes, .inodesUsed]'`,
		Aliases: []string{"volume"},
	}
	f.add(g, cmd, top.VolumeOrders, func(w io.Writer, r *top.Report) error {
		top.SortVolumes(r.Volumes, f.sortBy)
		return top.PrintVolumes(w, r.Volumes, f.format, time.Now())
	})
	f.addNamespace(cmd)
	cmd.Flags().BoolVar(&f.claims, "claims", false, "show persistent volumes only, from the metrics server")
	return cmd
}

// add gives cmd the common flags and a RunE that queries the stats and calls show.
func (f *topFlags) add(g *global, cmd *cobra.Command, orders []string, show showReport) {
	flags := cmd.Flags()
	f.addTo(cmd)
	if !f.nodes {
		flags.StringVar(&f.node, "node", "", "query only this node")
	}
	flags.StringVar(&f.sortBy, "sort-by", orders[0], "sort key: "+strings.Join(orders, ", "))
	flags.BoolVarP(&f.watch, "watch", "w", false, "refresh until interrupted")
	cli.DurationVar(flags, &f.interval, "interval", 10*time.Second, "refresh interval of --watch; a kubelet has new stats about every ten seconds")
	flags.VarP(&f.format, "output", "o", "output format")
	flags.Var(&f.window, "window", "add the mean, peak and trend over this time, from 1m to 7d")
	completeWords(cmd, "sort-by", orders...)
	completeWords(cmd, "output", string(cli.JSON), string(cli.YAML), string(cli.Wide))
	cmd.Args = cobra.MaximumNArgs(1)
	cmd.ValidArgsFunction = g.completeWorkload
	if f.nodes {
		cmd.ValidArgsFunction = cobra.NoFileCompletions
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if f.by == "" && len(args) == 0 && f.needsWorkloads() {
			f.by = "workload"
		}
		if err := f.check(orders, args); err != nil {
			return err
		}
		return f.run(g, cmd, args, show)
	}
}

func completeWords(cmd *cobra.Command, flag string, words ...string) {
	completeFlags(cmd, cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp), flag)
}

func (f *topFlags) check(orders, args []string) error {
	switch {
	case f.interval <= 0:
		return fmt.Errorf("--interval %v: must be positive", f.interval)
	case f.by == "namespace" && f.window > 0:
		return errors.New("--window: history is kept by workload, not by namespace: use --by workload")
	case f.containers && f.window.IsLong():
		return errors.New("--window: the history of containers reaches back 1h; for more, use --by workload")
	case f.containers:
		return top.CheckOrder(f.sortBy, top.ContainerOrders)
	case f.by == "":
		return top.CheckOrder(f.sortBy, orders)
	case !slices.Contains(top.Groupings, f.by):
		return fmt.Errorf("--by %q: want %s", f.by, strings.Join(top.Groupings, " or "))
	case len(args) > 0:
		return fmt.Errorf("--by shows totals of many pods: omit the name %q", args[0])
	}
	return top.CheckOrder(f.sortBy, top.TotalOrders)
}

// addNamespace adds the namespace flags.
func (f *topFlags) addNamespace(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.namespace, "namespace", "n", "", "namespace of the pods (default the kubeconfig's)")
	cmd.Flags().BoolVarP(&f.allNamespaces, "all-namespaces", "A", false, "pods of all namespaces")
	cmd.MarkFlagsMutuallyExclusive("namespace", "all-namespaces")
}

func (f *topFlags) run(g *global, cmd *cobra.Command, args []string, show showReport) error {
	source, namespace, err := f.source(g)
	if err != nil {
		return err
	}
	scope := top.Scope{
		Node:    f.node,
		Volumes: f.volumes,
		Details: f.containers || f.format == cli.Wide,
		Window:  time.Duration(f.window),
	}
	if !f.allNamespaces && !f.nodes {
		scope.Namespace = namespace
	}
	switch {
	case len(args) > 0 && f.nodes:
		scope.Node = args[0]
	case len(args) > 0:
		scope.Pod = args[0]
	}

	refresh := func(w io.Writer) error {
		scope, err := f.resolveName(cmd.Context(), g, scope)
		if err != nil {
			return err
		}
		if f.by != "" || (scope.Members != nil && f.needsWorkloads()) {
			return f.showTotals(cmd.Context(), w, source, scope)
		}
		report, err := f.report(cmd, source, scope)
		if err != nil {
			return err
		}
		err = show(w, report)
		isEmpty := len(report.Pods)+len(report.Volumes) == 0
		if err == nil && isEmpty && f.tabular() {
			_, err = io.WriteString(w, whyNone(scope))
		}
		return errors.Join(append([]error{err}, report.Failed...)...)
	}
	if f.watch {
		return f.repeat(cmd, refresh)
	}
	return refresh(cmd.OutOrStdout())
}

// needsWorkloads reports whether a table should show workloads in place of pods, because few pods live as long as the window.
func (f *topFlags) needsWorkloads() bool {
	return f.pods && !f.containers && f.window.IsLong() && f.tabular()
}

func (f *topFlags) tabular() bool { return f.format != cli.JSON && f.format != cli.YAML }

func (f *topFlags) showTotals(ctx context.Context, w io.Writer, source *top.Source, scope top.Scope) error {
	if err := top.CheckOrder(f.sortBy, top.TotalOrders); err != nil {
		return err
	}
	totals, err := source.Totals(ctx, scope, cmp.Or(f.by, "workload"), f.sortBy)
	if err != nil {
		return err
	}
	if err := top.PrintTotals(w, totals, f.format); err != nil {
		return err
	}
	if len(totals) == 0 && f.tabular() {
		_, err = io.WriteString(w, whyNone(scope))
	}
	return err
}

// report queries the kubelets and the metrics server, and explains on stderr what is missing.
func (f *topFlags) report(cmd *cobra.Command, source *top.Source, scope top.Scope) (*top.Report, error) {
	query := source.Report
	annotate := source.AnnotatePods
	switch {
	case f.nodes:
		annotate = source.AnnotateNodes
	case f.claims:
		query = source.Claims
		annotate = source.AnnotateVolumes
	case f.volumes:
		query = source.Volumes
		annotate = source.AnnotateVolumes
	}
	report, err := query(cmd.Context(), scope)
	if err != nil {
		return nil, err
	}
	if report.ClaimsOnly && !f.claims {
		fmt.Fprintln(cmd.ErrOrStderr(), "Showing persistent volumes only, from the metrics server: you are not authorized to query the kubelets.")
	}

	err = annotate(cmd.Context(), report, scope)
	switch {
	case err != nil && scope.Window > 0:
		return nil, fmt.Errorf("--window: %w", err)
	// "Not found" is not reported, because most clusters have another metrics server.
	case err != nil && f.tabular() && !apierrors.IsNotFound(err):
		fmt.Fprintf(cmd.ErrOrStderr(), "Omitting the columns from the metrics server: %s\n", cli.Visible(err.Error()))
	}
	for _, why := range report.NoHistory {
		fmt.Fprintf(cmd.ErrOrStderr(), "Some history is missing: %s.\n", cli.Visible(why))
	}
	return report, nil
}

// whyNone explains an empty report.
func whyNone(scope top.Scope) string {
	switch {
	case len(scope.Members) > 0:
		return "The stats of a running pod appear within ten seconds.\n"
	case scope.Members != nil:
		return `It has no pods, and may be stopped: see "holdfast status". "holdfast disks" shows the usage of its claims.` + "\n"
	case scope.Namespace == "":
		return ""
	case scope.Pod != "":
		return "If the pod is running, its stats appear within ten seconds.\n"
	}
	return fmt.Sprintf("Only namespace %s was queried: -A shows all.\n", scope.Namespace)
}

// clearScreen clears a terminal and its scrollback.
const clearScreen = "\x1b[H\x1b[2J\x1b[3J"

// repeat calls refresh at each interval until the command's context is done. Errors are printed and
// retried, except at the first attempt, when the command line is a likelier cause than the cluster.
func (f *topFlags) repeat(cmd *cobra.Command, refresh func(io.Writer) error) error {
	out := cmd.OutOrStdout()
	terminal := isTerminal(cmd.OutOrStdout())
	tick := time.NewTicker(f.interval)
	defer tick.Stop()
	for first := true; ; first = false {
		var page strings.Builder // buffered to avoid flicker
		err := refresh(&page)
		if err != nil && page.Len() == 0 && first {
			return err
		}
		if terminal {
			fmt.Fprintf(out, "%s%s\n\n", clearScreen, time.Now().Format(time.DateTime))
		}
		if _, err := io.WriteString(out, page.String()); err != nil {
			return err // the reader has gone away
		}
		if err != nil {
			cli.PrintError(cmd.ErrOrStderr(), err)
		}
		select {
		case <-cmd.Context().Done():
			return nil
		case <-tick.C:
		}
		if !terminal && f.format != cli.JSON {
			fmt.Fprintln(out, f.separator())
		}
	}
}

// separator returns the line between two reports in a file.
func (f *topFlags) separator() string {
	if f.format == cli.YAML {
		return "---"
	}
	return ""
}
