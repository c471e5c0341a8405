package objectname

import (
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// A Target is the application, workload or pod that an argument names.
type Target struct {
	Object health.Object
	// Application is the object itself or the application that it is part of. It is nil if there is none.
	Application *control.Application
	// Workload is the object itself, or the workload of a pod that has one. It is zero for an application.
	Workload health.Object

	workloadArg argument
}

// WorkloadCommand returns the command of holdfast, such as "start", that acts on Workload.
func (t Target) WorkloadCommand(name string) shellword.Line {
	return t.workloadArg.appendTo(shellword.Command("holdfast", name))
}

// IsApplication reports whether the argument names a whole application.
func (t Target) IsApplication() bool { return t.Workload == health.Object{} }

// WorkloadsIn returns the workloads of an application that a scope permits.
func (t Target) WorkloadsIn(scope Scope) []health.Object {
	return slices.DeleteFunc(slices.Clone(t.Application.Workloads), func(o health.Object) bool {
		return scope.Confined && o.Namespace != scope.Namespace
	})
}

// Owner returns the application that the target is or is part of, for a command that changes nothing.
func (t Target) Owner() (control.Application, error) {
	if t.Application == nil {
		return control.Application{}, fmt.Errorf(`%s belongs to no application; "holdfast status" shows its state`, t.Object)
	}
	return *t.Application, nil
}

// Whole is Owner for a command that changes a whole application. It fails if that would be more than the
// argument names. command is the name of the command, for the remedy.
func (t Target) Whole(command string) (control.Application, error) {
	app, err := t.Owner()
	if err != nil || t.IsApplication() || slices.Equal(app.Workloads, []health.Object{t.Object}) {
		return app, err
	}
	return control.Application{}, fmt.Errorf("%s is only part of the application %q, and %s acts on all of it: run %q",
		t.Object, app.Name, command, shellword.Command("holdfast", command, app.Name))
}
