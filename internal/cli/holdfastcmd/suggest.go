package holdfastcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// rejectUnknownCommand is [cli.NoCommand], and also knows the commands of Docker and kubectl.
func rejectUnknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		if advice := equivalentOf(args[0]); advice != "" {
			return fmt.Errorf("%q is not a command of holdfast: %s", args[0], advice)
		}
	}
	return cli.NoCommand(cmd, args)
}

// explainFlagError reports an unknown command, as in "ps -a", in place of its unknown flag.
func explainFlagError(cmd *cobra.Command, err error) error {
	if args := cmd.Flags().Args(); !cmd.HasParent() && len(args) > 0 {
		return rejectUnknownCommand(cmd, args)
	}
	return err
}

// equivalentOf says how to do what another program's command does, or returns "".
func equivalentOf(command string) string {
	switch command {
	case "ps", "ls", "list":
		return `"holdfast status" lists the applications, and "holdfast kubectl get pods -A" their pods`
	case "rm", "remove", "delete":
		return `to remove an application, delete its files from the manifest directory; "holdfast stop APP" only stops it`
	case "rmi":
		return `"holdfast image rm IMAGE" removes an image`
	case "exec", "shell":
		return `"holdfast kubectl exec -it deployment/NAME -- sh" opens a shell in a container`
	case "pull":
		return `"holdfast update" pulls newer images and applies them`
	case "apply", "deploy":
		return `copy the file into the manifest directory, and then run "holdfast wait"`
	case "stats":
		return `"holdfast top pods -A" shows what pods use, and "holdfast status" their state`
	case "get", "describe", "cp", "port-forward":
		return "use " + shellword.Command("holdfast kubectl", command).Quoted()
	default:
		return ""
	}
}
