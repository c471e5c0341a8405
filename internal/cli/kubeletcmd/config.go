package kubeletcmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
)

// newConfig returns the config subcommands. flags are the kubelet's persistent flags.
func newConfig(typed string, flags *kubeletconfig.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Validate or print a kubelet's configuration",
		Long: `Loads a kubelet's configuration as the kubelet would: the file, the drop-in
directory and the flags. It needs neither a node nor root, and changes nothing.`,
		Example: "  " + typed + ` validate /var/lib/kubelet/config.yaml
  ` + typed + ` print --config /var/lib/kubelet/config.yaml --max-pods 50`,
		Args: cli.NoCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newPrint(typed+" print", flags), newValidate(typed+" validate", flags))
	return cmd
}

func newPrint(typed string, flags *kubeletconfig.Flags) *cobra.Command {
	format := cli.YAML
	cmd := &cobra.Command{
		Use:   "print",
		Short: "Print the effective configuration",
		Long: `Prints the configuration that results from the file, the drop-ins and the flags,
with every default. The output is a valid file for --config. The headers in
staticPodURLHeader are not masked.`,
		Example: "  " + typed + ` --config /var/lib/kubelet/config.yaml
  ` + typed + ` --config-dir /etc/kubernetes/kubelet.conf.d -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			loaded, err := kubeletconfig.Load(flags.Sources())
			if err != nil {
				return err
			}
			printWarnings(cmd, loaded)
			done, err := format.Data(cmd.OutOrStdout(), loaded.Kubelet)
			if err == nil && !done {
				err = fmt.Errorf("-o %s: a configuration is printed as yaml or json", format)
			}
			return err
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}

func newValidate(typed string, flags *kubeletconfig.Flags) *cobra.Command {
	return &cobra.Command{
		Use:   "validate [FILE ...]",
		Short: "Report all errors in a configuration",
		Long: `Prints each error that would prevent a kubelet from starting, one per line, with
its file and line or flag, the field, and the remedy. Each file is treated as the
value of --config, combined with the given drop-ins and flags.

The exit code is 0 if the configuration is valid, and 1 if it is not.`,
		Example: "  " + typed + ` /var/lib/kubelet/config.yaml
  ` + typed + ` --config config.yaml --config-dir conf.d --max-pods 50`,
		RunE: func(cmd *cobra.Command, files []string) error {
			sources := flags.Sources()
			if len(files) == 0 {
				files = []string{sources.File}
			}
			var errs []error
			for _, file := range files {
				sources.File = file
				loaded, err := kubeletconfig.Load(sources)
				if err == nil {
					printWarnings(cmd, loaded)
					err = new(kubelet.Config).Configure(&loaded.Kubelet)
				}
				errs = append(errs, err)
			}
			if err := errors.Join(errs...); err != nil {
				fmt.Fprintln(cmd.ErrOrStderr(), err)
				return ErrReported
			}
			return nil
		},
		ValidArgsFunction: cli.CompleteManifests,
	}
}

// printWarnings prints the settings that were given and have no effect.
func printWarnings(cmd *cobra.Command, loaded *kubeletconfig.Loaded) {
	for _, warning := range loaded.Warnings() {
		fmt.Fprintln(cmd.ErrOrStderr(), "Warning: "+warning)
	}
}
