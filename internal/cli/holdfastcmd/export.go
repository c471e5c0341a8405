package holdfastcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/clusterexport"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

type exportOptions struct {
	dir      string // absolute; empty with dryRun
	nodeName string
	dryRun   bool
	format   cli.Format
}

func newExport(g *global) *cobra.Command {
	var o exportOptions
	cmd := &cobra.Command{
		Use:   "export DIR",
		Short: "Write the node's applications as files for a cluster that this host joins",
		Long: `Creates DIR with the node's workloads, Services, Secrets, ConfigMaps, RBAC, custom
resources, webhooks and Helm releases, and the script apply.sh, which applies
them to a cluster in order. Images that came from no registry are saved too. The
command lists what has no equivalent in a cluster, and what to do about it. The
node must be running, and keeps running.

No data is copied: each claim is bound to its data where it is on this host. So
that nothing erases that data, the volumes get the reclaim policy Retain, both
in the files and on the node. Nothing else on the node changes.

DIR has mode 0700, because it contains the Secrets unencrypted.`,
		Example: `  holdfast export --dry-run
  holdfast export /root/export
  holdfast export /root/export --node-name worker-1`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.complete(args); err != nil {
				return err
			}
			in, err := g.open()
			if err != nil {
				return &exitError{exitNotRunning, err}
			}
			if err := cli.NeedRoot(cmd); err != nil {
				return err
			}
			if err := checkAPI(in); err != nil {
				return &exitError{exitNotRunning, err}
			}
			return o.run(cmd, g, in)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&o.nodeName, "node-name", "", "this host's name in the cluster (default the host name, as kubeadm chooses it)")
	flags.BoolVar(&o.dryRun, "dry-run", false, "only show what would be exported; DIR is not needed")
	flags.VarP(&o.format, "output", "o", "output format")
	return cmd
}

func (o *exportOptions) complete(args []string) (err error) {
	if o.nodeName == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("read the host name: %w; use --node-name", err)
		}
		o.nodeName = strings.ToLower(host)
	}
	if problems := slices.Concat(validation.IsDNS1123Subdomain(o.nodeName), validation.IsValidLabelValue(o.nodeName)); len(problems) > 0 {
		return fmt.Errorf("--node-name: %q is not a valid name for a node: %s", o.nodeName, problems[0])
	}
	if o.dryRun {
		return nil
	}
	if len(args) == 0 || args[0] == "" {
		return errors.New("name the directory to create, or use --dry-run")
	}
	if o.dir, err = filepath.Abs(args[0]); err != nil {
		return err
	}
	return clusterexport.CheckTarget(o.dir)
}

func (o *exportOptions) run(cmd *cobra.Command, g *global, in *instance.Instance) error {
	ctx, stop := interruptible(cmd)
	defer stop()
	n, err := openExportedNode(cmd, g, in)
	if err != nil {
		return err
	}
	source, err := n.read(ctx)
	if err != nil {
		return fmt.Errorf("read the node in %s: %w", in.Root, err)
	}
	plan, err := clusterexport.NewPlan(source, o.nodeName)
	if err != nil {
		return err
	}
	if !o.dryRun {
		if err := o.write(ctx, n, plan); err != nil {
			return fmt.Errorf("nothing was exported to %s: %w", o.dir, err)
		}
	}
	if done, err := o.format.Data(cmd.OutOrStdout(), plan); done {
		return err
	}
	return o.print(cmd.OutOrStdout(), in, plan, cli.Width(cmd.OutOrStdout()))
}

func (o *exportOptions) write(ctx context.Context, n *exportedNode, plan *clusterexport.Plan) error {
	if manifests := n.config.ManifestDir; strings.HasPrefix(instance.RealPath(o.dir), instance.RealPath(manifests)+"/") {
		return fmt.Errorf("the node would apply the files: name a directory outside %s", manifests)
	}
	const readmeWidth = 100
	var readme bytes.Buffer
	if err := o.print(&readme, n.in, plan, readmeWidth); err != nil {
		return err
	}
	return plan.Write(o.dir, readme.Bytes(), func(staged string) error {
		if len(plan.Images) > 0 {
			fmt.Fprintln(n.progress, "saving the images that came from no registry")
			if err := n.images.SaveImages(ctx, filepath.Join(staged, clusterexport.ImageArchive), plan.Images); err != nil {
				return err
			}
		}
		var names []string
		for _, v := range plan.Volumes {
			names = append(names, v.Name)
		}
		return n.config.Gate(n.in).MarkExported(ctx, n.core.PersistentVolumes(), names)
	})
}

// An exportedNode is the running node that an export reads.
type exportedNode struct {
	in       *instance.Instance
	config   nodeconfig.Config
	api      *clusterexport.Client
	core     *typedv1.CoreV1Client
	images   *imageStore // nil with an external runtime
	progress io.Writer
}

func openExportedNode(cmd *cobra.Command, g *global, in *instance.Instance) (*exportedNode, error) {
	kubeconfig, err := clientcmd.BuildConfigFromFlags("", in.Kubeconfig())
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	kubeconfig.QPS = -1
	n := &exportedNode{in: in, progress: cmd.ErrOrStderr()}
	if n.api, err = clusterexport.NewClient(kubeconfig); err != nil {
		return nil, err
	}
	if n.core, err = typedv1.NewForConfig(kubeconfig); err != nil {
		return nil, err
	}
	if n.config, err = nodeconfig.LoadSaved(in); err != nil {
		return nil, err
	}
	if n.config.ContainerRuntimeEndpoint == "" {
		if n.images, err = openImageStore(cmd, g); err != nil {
			return nil, err
		}
	}
	return n, nil
}

func (n *exportedNode) read(ctx context.Context) (clusterexport.Source, error) {
	fmt.Fprintln(n.progress, "reading the objects of node "+n.config.NodeName)
	s := clusterexport.Source{Config: n.config, PodsDir: instance.RealPath(n.in.PodsDir()), RootDirFlag: rootDirFlag(n.in)}
	report, err := fetchReport(ctx, n.in)
	if err != nil {
		return s, err
	}
	s.Problems = report.Problems
	if s.Objects, err = n.api.Read(ctx); err != nil {
		return s, err
	}
	s.ImageFiles = clusterexport.FindImageFiles(n.config.Gate(n.in), s.Objects)
	if n.images != nil {
		s.Images, err = n.images.ListImages(ctx)
	}
	return s, err
}

// print writes the summary of an export, with its prose fitted to width.
func (o *exportOptions) print(w io.Writer, in *instance.Instance, plan *clusterexport.Plan, width int) error {
	if err := printExportContents(w, plan); err != nil {
		return err
	}
	paragraph := func(indent, text string) { fmt.Fprintln(w, cli.Wrap(indent+cli.Visible(text), indent, width)) }
	fmt.Fprintln(w, "\nWhat is different in a cluster:")
	for _, note := range plan.Notes {
		fmt.Fprintln(w, "\n"+note.Code)
		paragraph("  ", note.Message+" "+note.Hint)
		for _, subject := range note.Subjects {
			fmt.Fprintln(w, "    "+cli.Visible(subject))
		}
	}
	if o.dryRun {
		fmt.Fprintln(w, "\nThis was a dry run: nothing was written or changed.")
		return nil
	}
	fmt.Fprintln(w)
	paragraph("", "Exported to "+o.dir+", which contains Secrets: protect it like the node itself. The node's volumes now have the reclaim policy Retain.")
	fmt.Fprintf(cli.Escape(w), `
Next:
  1. Stop the node: holdfast down%s
     If systemd runs it, keep it from starting at boot: systemctl disable holdfast
  2. Make this host a node of the cluster, with the name %s.
  3. Do what the notes above say. Then, with KUBECONFIG set to the cluster's, run:
     %s
`, rootDirFlag(in), plan.NodeName, shellword.Quote(filepath.Join(o.dir, clusterexport.Script)))
	return nil
}

func printExportContents(w io.Writer, plan *clusterexport.Plan) error {
	files := cli.NewGrid(w, "file", "objects")
	for _, f := range plan.Files {
		var counts []string
		for _, kind := range slices.Sorted(maps.Keys(f.Kinds)) {
			counts = append(counts, fmt.Sprintf("%d %s", f.Kinds[kind], kind))
		}
		files.Row(f.Name, strings.Join(counts, ", "))
	}
	if err := files.Flush(); err != nil || len(plan.Volumes) == 0 {
		return err
	}
	fmt.Fprintln(w)
	volumes := cli.NewGrid(w, "claim", "volume", "path")
	for _, v := range plan.Volumes {
		volumes.Row(v.Claim, v.Name, v.Path)
	}
	return volumes.Flush()
}
