package cli

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// NoCommand is the argument validator of a command that only has subcommands. It rejects any
// argument and suggests the similar subcommands.
func NoCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	hint := ""
	if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
		hint = `: did you mean "` + strings.Join(near, `" or "`) + `"?`
	}
	return fmt.Errorf("%q is not a command of %s%s (see %q)", args[0], cmd.Name(), hint, HelpCommand(cmd))
}

// HelpCommand returns the command that prints the help of cmd.
func HelpCommand(cmd *cobra.Command) shellword.Line {
	return shellword.Command("", strings.Fields(cmd.CommandPath())...).Flag("--help")
}

// NeedRoot fails early for a command that would otherwise fail midway without root.
func NeedRoot(cmd *cobra.Command) error {
	if os.Geteuid() != 0 {
		return fmt.Errorf("%q needs root, for containers, mounts and the network: run it with sudo", cmd.CommandPath())
	}
	return nil
}

// CompleteManifests completes an argument with manifest file names.
func CompleteManifests(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return []string{"yaml", "yml", "json"}, cobra.ShellCompDirectiveFilterFileExt
}
