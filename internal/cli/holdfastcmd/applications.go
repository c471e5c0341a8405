package holdfastcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// connect returns a client of a node that runs.
func connect(cmd *cobra.Command, g *global) (*control.Client, error) {
	if err := cli.NeedRoot(cmd); err != nil {
		return nil, err
	}
	in, err := openRunning(cmd, g)
	if err != nil {
		return nil, &exitError{exitNotRunning, err}
	}
	return control.NewClient(in.ControlSocket()), nil
}

// openApplication returns a client of the node, and the named application.
func openApplication(cmd *cobra.Command, g *global, name string) (*control.Client, control.Application, error) {
	client, err := connect(cmd, g)
	if err != nil {
		return nil, control.Application{}, err
	}
	apps, err := client.Applications(cmd.Context())
	if err != nil {
		return nil, control.Application{}, fmt.Errorf("list the applications: %w", err)
	}
	app, err := findApplication(apps, name)
	return client, app, err
}

// findApplication returns the application that an argument names, as NAME or as app/NAME.
func findApplication(apps []control.Application, arg string) (control.Application, error) {
	names := applicationNames(apps)
	for _, name := range []string{arg, strings.TrimPrefix(arg, "app/")} {
		if i := slices.Index(names, name); i >= 0 {
			return apps[i], nil
		}
	}
	return control.Application{}, fmt.Errorf("no application is named %q: the node has %s", arg, cmp.Or(strings.Join(names, ", "), "none"))
}

func findApplications(apps []control.Application, args []string) ([]control.Application, error) {
	var found []control.Application
	for _, arg := range args {
		app, err := findApplication(apps, arg)
		if err != nil {
			return nil, err
		}
		found = append(found, app)
	}
	return found, nil
}

func applicationNames(apps []control.Application) []string {
	var names []string
	for _, app := range apps {
		names = append(names, app.Name)
	}
	return names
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
			return fmt.Errorf(`name one of the applications that "holdfast status" lists (see "%s --help")`, cmd.CommandPath())
		}
		return cobra.MaximumNArgs(limit)(cmd, args)
	}
}
