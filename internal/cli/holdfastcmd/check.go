package holdfastcmd

import (
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/nodeview"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
)

func newCheck() *cobra.Command {
	var (
		nodeName string
		format   cli.Format
	)
	cmd := &cobra.Command{
		Use:   "check FILE|DIR|- ...",
		Short: "Check manifests without a node",
		Long: `Validates manifests as a node would and prints one line per problem, with file,
line, object and field. It needs neither a node nor root, and changes nothing.

A directory is read like a manifest directory: recursively, and skipping files
with other suffixes, which are listed. Two documents for the same object are a
problem wherever they are in the input. A file given by name must be one that a
manifest directory would read. "-" is standard input. A directory with a
kustomization.yaml is built first. A custom resource is validated against its
CustomResourceDefinition, which must be in the input.

It does not check what depends on a host or a running node: whether the pods
fit, whether their images and the objects that they refer to exist, and whether
the kernel supports AppArmor.

The exit code is 0 if there are no problems, 1 if there are, and 2 if a path
could not be read.`,
		Example: `  holdfast check manifests/
  holdfast check web.yaml --node-name edge-1
  helm template chart | holdfast check -
  holdfast check -o json manifests/ | jq -r '.faults[].file'`,
		Args: usage(cobra.MinimumNArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			cfg := inspect.CheckConfig{NodeName: nodeName}
			cfg.Paths, cfg.Stdin = args, nil
			if slices.Contains(args, "-") {
				text, err := readInput(cmd.InOrStdin(), "-")
				if err != nil {
					return &exitError{exitUsage, err}
				}
				cfg.Stdin = append([]byte{}, text...)
				cfg.Paths = slices.DeleteFunc(slices.Clone(args), func(path string) bool { return path == "-" })
			}
			found, err := inspect.Check(cfg)
			if err == nil {
				err = nodeview.PrintCheck(cmd.OutOrStdout(), found, format)
			}
			if err != nil {
				return &exitError{exitUsage, err}
			}
			if len(found.Problems) > 0 {
				return &exitError{code: exitFailed}
			}
			return nil
		},
		ValidArgsFunction: cli.CompleteManifests,
	}
	cmd.Flags().StringVar(&nodeName, "node-name", "", "name of the node that the manifests are meant for (default the host name)")
	cmd.Flags().VarP(&format, "output", "o", "output format")
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return &exitError{exitUsage, err} })
	return cmd
}

// usage makes the errors of an argument validator exit with exitUsage.
func usage(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			return &exitError{exitUsage, errors.New(err.Error() + " (see \"" + cmd.CommandPath() + " --help\")")}
		}
		return nil
	}
}
