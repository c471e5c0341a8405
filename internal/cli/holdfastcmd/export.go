package holdfastcmd

import (
	"bytes"
	"cmp"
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

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/clusterexport"
)

// maxExportedVolumes is how many volumes the summary of an export lists, unless the format is wide.
const maxExportedVolumes = 4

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
			return o.run(cmd, in)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&o.nodeName, "node-name", "", "this host's name in the cluster (default the host name, as kubeadm chooses it)")
	flags.BoolVar(&o.dryRun, "dry-run", false, "only show what would be exported; DIR is not needed")
	flags.VarP(&o.format, "output", "o", "output format")
	return cmd
}

// complete fills in the default node name and the directory, and validates both.
func (o *exportOptions) complete(args []string) (err error) {
	if o.nodeName == "" {
		host, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("read the host name: %w; use --node-name", err)
		}
		o.nodeName = strings.ToLower(host)
	}
	problems := slices.Concat(validation.IsDNS1123Subdomain(o.nodeName), validation.IsValidLabelValue(o.nodeName))
	if len(problems) > 0 {
		return fmt.Errorf("--node-name: %q is not a valid name for a node: %s", o.nodeName, problems[0])
	}
	if o.dryRun {
		return nil
	}
	if len(args) == 0 || args[0] == "" {
		return errors.New("name the directory to create, or use --dry-run")
	}
	o.dir, err = filepath.Abs(args[0])
	if err != nil {
		return err
	}
	return clusterexport.CheckTarget(o.dir)
}

func (o *exportOptions) run(cmd *cobra.Command, in *instance.Instance) error {
	ctx, stop := interruptible(cmd)
	defer stop()
	plan, err := clusterexport.Export(ctx, clusterexport.Config{
		Instance: in,
		NodeName: o.nodeName,
		Dir:      o.dir,
		DryRun:   o.dryRun,
		Readme:   func(plan *clusterexport.Plan) ([]byte, error) { return o.readme(in, plan) },
		Progress: func(step string) { fmt.Fprintln(cmd.ErrOrStderr(), step) },
	})
	if errors.Is(err, control.ErrNotRunning) {
		return &exitError{exitNotRunning, err}
	}
	if err != nil {
		return err
	}

	if done, err := o.format.Data(cmd.OutOrStdout(), plan); done {
		return err
	}
	return o.print(cmd.OutOrStdout(), in, plan, o.format, cli.Width(cmd.OutOrStdout()))
}

// readme returns the summary of an export, for its README.txt.
func (o *exportOptions) readme(in *instance.Instance, plan *clusterexport.Plan) ([]byte, error) {
	const width = 100
	var text bytes.Buffer
	err := o.print(&text, in, plan, cli.Wide, width)
	return text.Bytes(), err
}

// print writes the summary of an export, with its prose fitted to width.
func (o *exportOptions) print(w io.Writer, in *instance.Instance, plan *clusterexport.Plan, format cli.Format, width int) error {
	if err := printExportContents(w, plan, format); err != nil {
		return err
	}
	paragraph := func(indent, text string) { fmt.Fprintln(w, cli.Wrap(indent+cli.Visible(text), indent, width)) }
	fmt.Fprintln(w, "\nWhat is different in a cluster:")
	for _, note := range plan.Notes {
		if format != cli.Wide {
			paragraph("  ", note.Code+": "+cmp.Or(brief.List(note.Subjects, "; "), note.Message))
			continue
		}
		fmt.Fprintln(w, "\n"+note.Code)
		paragraph("  ", note.Message+" "+string(note.Hint))
		for _, subject := range note.Subjects {
			fmt.Fprintln(w, "    "+cli.Visible(subject))
		}
	}
	if format != cli.Wide {
		paragraph("", "-o wide and the export's README.txt explain these notes, and say what to do.")
	}
	if o.dryRun {
		fmt.Fprintln(w, "\nThis was a dry run: nothing was written or changed.")
		return nil
	}
	fmt.Fprintln(w)
	paragraph("", "Exported to "+o.dir+", which contains Secrets: protect it like the node itself. The node's volumes now have the reclaim policy Retain.")
	fmt.Fprintf(cli.Escape(w), `
Next:
  1. Stop the node: %s
     If systemd runs it, keep it from starting at boot: systemctl disable holdfast
  2. Make this host a node of the cluster, with the name %s.
  3. Do what the notes say. Then, with KUBECONFIG set to the cluster's, run:
     %s
`, in.DownCommand(), plan.NodeName, shellword.Command("", filepath.Join(o.dir, clusterexport.Script)))
	return nil
}

// printExportFiles counts the objects by kind. The wide format does that for each file.
func printExportFiles(w io.Writer, plan *clusterexport.Plan, format cli.Format) error {
	files := cli.NewGrid(w, "file", "objects")
	var all []string
	for _, f := range plan.Files {
		var counts []string
		for _, kind := range slices.Sorted(maps.Keys(f.Kinds)) {
			counts = append(counts, fmt.Sprintf("%d %s", f.Kinds[kind], kind))
		}
		all = append(all, counts...)
		if format == cli.Wide {
			files.Row(f.Name, strings.Join(counts, ", "))
		}
	}
	if format == cli.Wide {
		return files.Flush()
	}
	_, err := fmt.Fprintln(w, cli.Wrap("Objects: "+cli.Visible(cmp.Or(strings.Join(all, ", "), "none")), "  ", cli.Width(w)))
	return err
}

func printExportContents(w io.Writer, plan *clusterexport.Plan, format cli.Format) error {
	if err := printExportFiles(w, plan, format); err != nil || len(plan.Volumes) == 0 {
		return err
	}
	if len(plan.Volumes) > maxExportedVolumes && format != cli.Wide {
		fmt.Fprintf(w, "%d claims are bound to their data on this host; -o wide lists the paths.\n", len(plan.Volumes))
		return nil
	}
	fmt.Fprintln(w)
	volumes := cli.NewGrid(w, "claim", "volume", "path")
	for _, v := range plan.Volumes {
		volumes.Row(v.Claim, v.Name, v.Path)
	}
	return volumes.Flush()
}
