package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// connect returns a client of a node that runs.
func connect(cmd *cobra.Command, g *global) (*control.Client, error) {
	if g.isRemote() {
		return connectRemote(cmd.Context(), g)
	}
	if _, err := g.open(); errors.Is(err, instance.ErrNone) && cmd.Flag("kubeconfig") != nil {
		return nil, &exitError{exitNotRunning, noLocalNode(err)}
	}
	if err := cli.NeedRoot(cmd); err != nil {
		return nil, err
	}
	in, err := openRunning(cmd, g)
	if err != nil {
		return nil, &exitError{exitNotRunning, err}
	}
	return control.NewClient(in.ControlSocket()), nil
}

// completeWorkload completes the first argument with an application, or with a workload as APP/NAME.
func (g *global) completeWorkload(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	var names []string
	for _, app := range g.applicationsToComplete(cmd) {
		names = append(names, cobra.CompletionWithDesc(cli.Visible(app.Name), app.State))
		for _, w := range app.Workloads {
			names = append(names, cobra.CompletionWithDesc(cli.Visible(app.Name+"/"+w.Name), w.Kind))
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) }), cobra.ShellCompDirectiveNoFileComp
}

// completeApplication completes the first argument with the name of an application.
func (g *global) completeApplication(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return g.completeApplications(cmd, args, prefix)
}

// completeApplications completes any argument with the name of an application that is not named yet.
func (g *global) completeApplications(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	var names []string
	for _, app := range g.applicationsToComplete(cmd) {
		if strings.HasPrefix(app.Name, prefix) && !slices.Contains(args, app.Name) {
			names = append(names, cobra.CompletionWithDesc(cli.Visible(app.Name), app.State))
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// completeClaims completes an argument or a flag with the claims of the applications.
func (g *global) completeClaims(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
	var names []string
	for _, app := range g.applicationsToComplete(cmd) {
		for _, claim := range app.Claims {
			if strings.HasPrefix(claim, prefix) {
				names = append(names, cobra.CompletionWithDesc(cli.Visible(claim), cli.Visible(app.Name)))
			}
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// completeFlags registers one completion for flags that the command has defined.
func completeFlags(cmd *cobra.Command, complete cobra.CompletionFunc, flags ...string) {
	for _, flag := range flags {
		_ = cmd.RegisterFlagCompletionFunc(flag, complete) // this fails only for an unknown flag
	}
}

// applicationsToComplete returns nil unless the node responds soon, since a shell can show no error.
func (g *global) applicationsToComplete(cmd *cobra.Command) []control.Application {
	client, err := connect(cmd, g)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), 5*time.Second)
	defer cancel()
	apps, _ := client.Applications(ctx)
	return apps
}

// announceIfSlow prints a line of progress, unless done is called within two seconds.
func announceIfSlow(cmd *cobra.Command, text string) (done func()) {
	printed := make(chan struct{})
	timer := time.AfterFunc(firstLogInterval, func() {
		defer close(printed)
		fmt.Fprintln(cmd.ErrOrStderr(), cli.Visible(text))
	})
	return func() {
		if !timer.Stop() {
			<-printed
		}
	}
}

// applicationArgs accepts up to limit arguments, and requires the first: the name of an application.
func applicationArgs(limit int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return fmt.Errorf(`name one of the applications that "holdfast status" lists (see %q)`, cli.HelpCommand(cmd))
		}
		return cobra.MaximumNArgs(limit)(cmd, args)
	}
}
