package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"github.com/spf13/cobra"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apiextensionsclient "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset/typed/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
)

func newCheck(g *global) *cobra.Command {
	var (
		cfg      inspect.CheckConfig
		fromNode bool
		format   cli.Format
	)
	cmd := &cobra.Command{
		Use:   "check FILE|DIR|- ...",
		Short: "Check manifests or a configuration file without a node",
		Long: `Validates manifests as a node would and prints one line per problem, with file,
line, object and field. It needs neither a node nor root, and changes nothing.
It also lists the applications that the files form. Repeated findings are counted;
-o wide lists them, and the objects of each application.

` + directoryHelp + `

Files are read as in a manifest directory, and those that are skipped are listed.
"-" is standard input. A custom resource is validated against its
CustomResourceDefinition, which must be in the input. If a chart or kubectl
installs it, use --crds-from-node or --skip-unknown-kinds.

A HelmChart's chart is rendered with the bundled Helm if it is in a directory or
in chartContent. No chart is downloaded. A failure is only a warning if the node
may have what is missing, such as a Secret with values.

If you name a node's configuration file, check validates it as the node does at
startup. That includes the files that it refers to and the URLs of its
notifications. No message is sent.

It warns of likely mistakes, such as those of a converted Compose file.
Warnings do not change the exit code.

It does not check what depends on a host or a running node: whether the pods
fit, whether their images and the objects that they refer to exist, and whether
the kernel supports AppArmor.

The exit code is 0 if there are no problems, 1 if there are, and 2 if a path
could not be read.`,
		Example: `  holdfast check manifests/
  holdfast check web.yaml --node-name edge-1
  holdfast check /etc/holdfast/config.yaml
  holdfast check --skip-unknown-kinds manifests/
  helm template chart | holdfast check -
  holdfast check -o json manifests/ | jq -r '.faults[].file'`,
		Args: withUsageExit(cobra.MinimumNArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			if os.Getenv("GOGC") == "" {
				// The default would let a large file take twice the memory that it needs.
				defer debug.SetGCPercent(debug.SetGCPercent(50))
			}
			cfg.Paths = args
			in := &instance.Instance{Root: g.rootDir}
			cfg.ManifestDir, cfg.ManifestState = likelyManifestDir(in), in.ManifestState()
			if fromNode {
				var err error
				cfg.CRDs, err = installedCRDs(cmd.Context(), g)
				if err != nil {
					return &exitError{exitCannotRun, err}
				}
			}
			if slices.Contains(args, "-") {
				text, err := readInput(cmd.InOrStdin(), "-")
				if err != nil {
					return &exitError{exitCannotRun, err}
				}
				// Stdin must not be nil even if the input is empty, because nil means that there is no such input.
				cfg.Stdin = append([]byte{}, text...)
				cfg.Paths = slices.DeleteFunc(slices.Clone(args), func(path string) bool { return path == "-" })
			}

			found, err := inspect.Check(cmd.Context(), cfg)
			if err != nil {
				return &exitError{exitCannotRun, err}
			}
			if err := nodeview.PrintCheck(cmd.OutOrStdout(), found, format); err != nil {
				return &exitError{exitCannotRun, err}
			}
			if len(found.Problems) > 0 {
				return &exitError{code: exitFailed}
			}
			return nil
		},
		ValidArgsFunction: cli.CompleteManifests,
	}
	cmd.Flags().StringVar(&cfg.NodeName, "node-name", "", "name of the node that the manifests are meant for (default the host name)")
	cmd.Flags().BoolVar(&fromNode, "crds-from-node", false, "also use the CustomResourceDefinitions of the running node")
	cmd.Flags().BoolVar(&cfg.SkipUnknownKinds, "skip-unknown-kinds", false, "skip custom resources whose definition is missing")
	cmd.Flags().BoolVar(&cfg.Whole, "whole", false, wholeUsage)
	cmd.Flags().VarP(&format, "output", "o", "output format")
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return &exitError{exitCannotRun, err} })
	return cmd
}

// likelyManifestDir returns the node's manifest directory, or the default if the node's settings are unreadable.
func likelyManifestDir(in *instance.Instance) string {
	settings, err := nodeconfig.LoadSaved(in)
	if err != nil || settings.ManifestDir == "" {
		return in.ManifestDir()
	}
	return settings.ManifestDir
}

// installedCRDs returns the CustomResourceDefinitions of the running node.
func installedCRDs(ctx context.Context, g *global) ([]apiextensionsv1.CustomResourceDefinition, error) {
	in, err := g.open()
	if err != nil {
		return nil, err
	}
	if err := checkAPI(in); err != nil {
		return nil, err
	}
	api, err := in.AdminConfig()
	if err != nil {
		return nil, err
	}
	api.Timeout = time.Minute
	client, err := apiextensionsclient.NewForConfig(api)
	if err != nil {
		return nil, err
	}
	list, err := client.CustomResourceDefinitions().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list the node's CustomResourceDefinitions: %w", err)
	}
	return list.Items, nil
}

// withUsageExit makes the errors of an argument validator exit with exitCannotRun.
func withUsageExit(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			return &exitError{exitCannotRun, errors.New(err.Error() + " (see " + cli.HelpCommand(cmd).Quoted() + ")")}
		}
		return nil
	}
}
