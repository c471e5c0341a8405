package holdfastcmd

import (
	"strings"

	"github.com/spf13/cobra"
)

// This file keeps the command lines of earlier releases working.

// formerly returns a command under the name that an earlier release has given it, hidden from the help.
func formerly(name string, cmd *cobra.Command) *cobra.Command {
	cmd.Use = name + strings.TrimPrefix(cmd.Use, cmd.Name())
	cmd.Hidden = true
	return cmd
}
