package holdfastcmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

const yesUsage = "do not ask before data in a VOLUME of an image is erased"

// announceErasure names the data that is erased with the containers of a target. Unless yes is set, it asks an
// operator at a terminal for confirmation.
func announceErasure(cmd *cobra.Command, r *control.Report, target objectname.Target, yes bool) error {
	var erasures []string
	for _, p := range slices.Concat(r.Problems, r.Warnings) {
		isInImageVolume := p.Code == health.DataInImageVolume || p.Code == health.VolumeHidden
		if isInImageVolume && slices.Contains(workloadsOf(target), p.Object) {
			warning := fmt.Sprintf("Warning: this %s erases the files in %s of %s, which are in a VOLUME of its image.", cmd.Name(), p.Field, p.Object)
			erasures = append(erasures, cli.WithRemedy(warning, p.Hint))
		}
	}
	if len(erasures) == 0 {
		return nil
	}

	out := cmd.ErrOrStderr()
	if confirm := confirmation(cmd, out, false); confirm != nil && !yes {
		return confirm(cmd.Context(), erasures)
	}
	fmt.Fprintln(cli.Escape(out), strings.Join(erasures, "\n"))
	return nil
}

func workloadsOf(target objectname.Target) []health.Object {
	if target.IsApplication() {
		return target.Application.Workloads
	}
	return []health.Object{target.Workload}
}
