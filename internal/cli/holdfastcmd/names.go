package holdfastcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// namesHelp ends the help of the commands that act on a part of an application too.
const namesHelp = `

A name means an application, or else a workload or pod of the default namespace,
or else one of any namespace. To be exact, write app/NAME, APP/NAME,
NAMESPACE/NAME or KIND/NAME. If a pod of the default namespace has the name of an
application, then logs, top and restart use the pod.`

// addNamespaceFlag adds the flag that scopeOf reads.
func addNamespaceFlag(cmd *cobra.Command) {
	cmd.Flags().StringP("namespace", "n", metav1.NamespaceDefault, "namespace of the pod or workload")
}

func scopeOf(cmd *cobra.Command) objectname.Scope {
	flag := cmd.Flags().Lookup("namespace")
	if flag == nil || flag.Value.String() == "" {
		return defaultScope()
	}
	return objectname.Scope{Namespace: flag.Value.String(), Confined: flag.Changed}
}

func defaultScope() objectname.Scope { return objectname.Scope{Namespace: metav1.NamespaceDefault} }

// lookUp resolves the argument of a command that acts on applications. Such a command cannot act on a pod that
// has the name of an application, so it calls report, which is costly, only for other names.
func lookUp(ctx context.Context, apps []control.Application, report func(context.Context) (*control.Report, error), arg string, scope objectname.Scope) (objectname.Target, error) {
	target, err := objectname.New(apps).Resolve("app/"+arg, scope)
	if err == nil && !scope.Confined {
		return target, nil
	}
	if objectname.NamesApplication(arg) {
		return objectname.New(apps).Resolve(arg, scope)
	}

	r, err := report(ctx)
	if err != nil {
		return objectname.Target{}, fmt.Errorf("list the workloads: %w", err)
	}
	current := *r
	current.Applications = apps
	return objectname.OfReport(&current).Resolve(arg, scope)
}

// openTarget returns a client of the node, and what an argument names there.
func openTarget(cmd *cobra.Command, g *global, arg string) (*control.Client, objectname.Target, error) {
	client, err := connect(cmd, g)
	if err != nil {
		return nil, objectname.Target{}, err
	}
	apps, err := client.Applications(cmd.Context())
	if err != nil {
		return nil, objectname.Target{}, fmt.Errorf("list the applications: %w", err)
	}
	target, err := lookUp(cmd.Context(), apps, client.Report, arg, scopeOf(cmd))
	return client, target, err
}

// openApplication is openTarget for a command that changes a whole application.
func openApplication(cmd *cobra.Command, g *global, arg string) (*control.Client, control.Application, error) {
	client, target, err := openTarget(cmd, g, arg)
	if err != nil {
		return nil, control.Application{}, err
	}
	app, err := target.Whole(cmd.Name())
	return client, app, err
}

// shownApplication returns the application that a command shows for a target, and says so if that is more
// than the target.
func shownApplication(cmd *cobra.Command, target objectname.Target) (control.Application, error) {
	app, err := target.Owner()
	if err == nil && !target.IsApplication() {
		fmt.Fprintf(cli.Escape(cmd.ErrOrStderr()), "%s is part of the application %s.\n", target.Object, app.Name)
	}
	return app, err
}
