package kubeletcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
)

// newConfig returns the config subcommands. opts are the kubelet's persistent flags.
func newConfig(invocation string, opts *options) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Validate or print a kubelet's configuration",
		Long: `Loads a kubelet's configuration as the kubelet would: the file, the drop-in
directory and the flags. It needs neither a node nor root, and changes nothing.`,
		Example: "  " + invocation + ` validate /var/lib/kubelet/config.yaml
  ` + invocation + ` print --config /var/lib/kubelet/config.yaml --max-pods 50`,
		Args: cli.NoCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(newPrint(invocation+" print", &opts.Flags), newValidate(invocation+" validate", opts))
	return cmd
}

func newPrint(invocation string, flags *kubeletconfig.Flags) *cobra.Command {
	format := cli.YAML
	cmd := &cobra.Command{
		Use:   "print",
		Short: "Print the effective configuration",
		Long: `Prints the configuration that results from the file, the drop-ins and the flags,
with every default. The output is a valid file for --config. The headers in
staticPodURLHeader are not masked.`,
		Example: "  " + invocation + ` --config /var/lib/kubelet/config.yaml
  ` + invocation + ` --config-dir /etc/kubernetes/kubelet.conf.d -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			loaded, err := kubeletconfig.Load(flags.Sources())
			if err != nil {
				return err
			}
			printWarnings(cmd, loaded.Warnings())
			done, err := format.Data(cmd.OutOrStdout(), kubeletconfig.Document(&loaded.Kubelet, loaded.Keys))
			if err == nil && !done {
				err = fmt.Errorf("-o %s: a configuration is printed as yaml or json", format)
			}
			return err
		},
	}
	cmd.Flags().VarP(&format, "output", "o", "output format")
	return cmd
}

func printWarnings(cmd *cobra.Command, warnings []string) {
	for _, warning := range warnings {
		fmt.Fprintln(cli.Escape(cmd.ErrOrStderr()), "Warning: "+warning)
	}
}
