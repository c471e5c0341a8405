package holdfastcmd

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

func newImageExport() *cobra.Command {
	return &cobra.Command{
		Use:   "export pause|demo [FILE]",
		Short: "Write a bundled image as an OCI archive",
		Long: `Writes the pause or the demo image as an OCI archive, to FILE or to standard
output.

The private container runtime has both. An external runtime, used with
"holdfast up --container-runtime-endpoint", needs a pause image from a registry
or from this command.`,
		Example: `  holdfast image export pause | ctr --namespace k8s.io images import -
  holdfast image export demo demo.tar`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) < 1 || len(args) > 2 {
				return errors.New("name one image, pause or demo, and optionally a file")
			}
			return nil
		},
		ValidArgs: []string{"pause", "demo"},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 && args[1] != "-" {
				return exportFile(args[0], args[1])
			}
			out := cmd.OutOrStdout()
			if isTerminal(out) {
				return errors.New("cannot write an archive to a terminal: name a file")
			}
			return exportImage(out, args[0])
		},
	}
}

func exportFile(name, path string) error {
	return atomicfile.WriteFunc(path, 0o644, func(w io.Writer) error { return exportImage(w, name) })
}

// exportImage writes the pause or the demo image as an OCI archive.
func exportImage(w io.Writer, name string) error {
	dir, err := runtimehost.FindRuntimeDir()
	if err != nil {
		return err
	}
	if err := runtimehost.ExportImage(w, dir, name); err != nil {
		return fmt.Errorf("export an image: %w", err)
	}
	return nil
}
