// Package objectname resolves the arguments by which commands name applications, workloads and pods:
//
//	redis              anything of that name
//	deployment/redis   with a kind, spelled as for kubectl
//	blog/redis         in the namespace or the application blog
//	app/blog           an application
//
// Every command uses [Index.Resolve], so a name has one meaning. The package makes no requests: the caller
// supplies what exists.
package objectname

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// ErrNotFound is returned by [Index.Resolve] if nothing has the name.
var ErrNotFound = errors.New("no such application, workload or pod")

// An Index has the applications, workloads and pods that an argument can name.
type Index struct {
	applications []control.Application
	byName       map[string][]health.Object
	// workloads has the workload of each pod, as far as it is known.
	workloads map[health.Object]health.Object
}

// New returns an index of applications and their workloads, including those that are stopped.
func New(apps []control.Application) *Index {
	x := &Index{applications: apps, byName: map[string][]health.Object{}, workloads: map[health.Object]health.Object{}}
	for _, app := range apps {
		x.Add(app.Workloads...)
	}
	return x
}

// OfReport returns an index of everything in a node's report.
func OfReport(r *control.Report) *Index {
	x := New(r.Applications)
	for _, w := range r.Workloads {
		x.Add(w.Object())
	}
	for _, p := range r.Pods {
		pod := health.Pod(p.Namespace, p.Name)
		x.Add(pod)
		x.AddAs(strings.TrimSuffix(p.Name, staticpod.Name("", r.Node)), pod)
		x.workloads[pod] = p.Workload
	}
	return x
}

// Add adds objects under their own names.
func (x *Index) Add(objects ...health.Object) {
	for _, o := range objects {
		x.AddAs(o.Name, o)
	}
}

// AddAs adds an object under another name, such as a static pod under the name in its manifest.
func (x *Index) AddAs(name string, o health.Object) {
	x.byName[name] = append(x.byName[name], o)
}

// A Scope says where a workload or pod is sought.
type Scope struct {
	// Namespace is searched first. If it is empty, all namespaces are equal.
	Namespace string
	// Confined is set if the user has named the namespace, so that no other is searched.
	Confined bool
}

// Resolve returns what an argument names. A name without "app/" is the first of these that exists:
//
//  1. a pod of the namespace
//  2. an application with workloads, unless the scope is confined
//  3. a workload of the namespace
//  4. a workload or pod of another namespace, unless the scope is confined
//  5. any other application; in a confined scope, it must have a workload in the namespace
func (x *Index) Resolve(arg string, scope Scope) (Target, error) {
	if name, isQualified := cutApplication(arg); isQualified {
		return x.resolveApplication(arg, name)
	}
	app, isApp := x.application(arg)
	local := x.find(arg, scope.Namespace)

	if pod, ok := onlyPod(local, arg); ok {
		return x.target(pod), nil
	}
	if isApp && len(app.Application.Workloads) > 0 && !scope.Confined {
		return app, nil
	}
	found := local
	if len(found) == 0 && !scope.Confined {
		found = x.find(arg, "")
	}

	switch {
	case len(found) == 1:
		return x.target(found[0]), nil
	case len(found) > 1:
		return Target{}, fmt.Errorf("%q is ambiguous: write %s", arg, x.alternatives(found))
	case isApp && (!scope.Confined || len(app.WorkloadsIn(scope)) > 0):
		return app, nil
	case scope.Confined:
		return Target{}, fmt.Errorf(`%q: %w in namespace %s; "holdfast status -o wide" lists them`, arg, ErrNotFound, scope.Namespace)
	default:
		return Target{}, fmt.Errorf("%q: %w; %s", arg, ErrNotFound, x.listApplications())
	}
}

// NamesApplication reports whether an argument has the prefix "app/".
func NamesApplication(arg string) bool {
	_, found := cutApplication(arg)
	return found
}

func cutApplication(arg string) (name string, found bool) {
	if kind, name, ok := strings.Cut(arg, "/"); ok && isKind(kind, "Application") {
		return name, true
	}
	return arg, false
}

func (x *Index) resolveApplication(arg, name string) (Target, error) {
	if app, ok := x.application(name); ok {
		return app, nil
	}
	if found := x.find(name, ""); len(found) == 1 {
		if t := x.target(found[0]); t.Application != nil {
			return Target{}, fmt.Errorf("no application is named %q: %s is part of the application %q", arg, t.Object, t.Application.Name)
		}
	}
	return Target{}, fmt.Errorf("no application is named %q: %s", arg, x.listApplications())
}

func (x *Index) application(name string) (Target, bool) {
	i := slices.IndexFunc(x.applications, func(app control.Application) bool { return app.Name == name })
	if i < 0 {
		return Target{}, false
	}
	return Target{Object: control.ApplicationObject(name), Application: &x.applications[i]}, true
}

func (x *Index) listApplications() string {
	var names []string
	for _, app := range x.applications {
		names = append(names, app.Name)
	}
	return "the node has " + cmp.Or(strings.Join(names, ", "), "no applications")
}

// find returns the workloads and pods that an argument names in a namespace, or in any if namespace is empty.
func (x *Index) find(arg, namespace string) []health.Object {
	qualifier, name, qualified := strings.Cut(arg, "/")
	if !qualified {
		qualifier, name = "", arg
	}

	ofKind, inScope := sets.New[health.Object](), sets.New[health.Object]()
	for _, o := range x.byName[name] {
		switch app := x.applicationOf(o); {
		case namespace != "" && o.Namespace != namespace:
		case qualifier == "" || isKind(qualifier, o.Kind):
			ofKind.Insert(o)
		case qualifier == o.Namespace || (app != nil && qualifier == app.Name):
			inScope.Insert(o)
		}
	}
	// An owner reference can have any other kind, such as the name of another user's application.
	if inScope.Len() == 0 || ofKind.Len() > 0 && isBuiltIn(qualifier) {
		return ofKind.UnsortedList()
	}
	return inScope.UnsortedList()
}

// onlyPod returns the one pod among objects. A pod's own name takes precedence over the name in a manifest.
func onlyPod(objects []health.Object, arg string) (health.Object, bool) {
	pods := slices.DeleteFunc(slices.Clone(objects), func(o health.Object) bool { return o.Kind != "Pod" })
	if len(pods) > 1 {
		name := arg[strings.Index(arg, "/")+1:]
		pods = slices.DeleteFunc(pods, func(o health.Object) bool { return o.Name != name })
	}
	if len(pods) != 1 {
		return health.Object{}, false
	}
	return pods[0], true
}

func (x *Index) target(o health.Object) Target {
	workload := cmp.Or(x.workloads[o], o)
	return Target{Object: o, Workload: workload, workloadArg: x.argumentFor(workload), Application: x.applicationOf(workload)}
}

func (x *Index) applicationOf(workload health.Object) *control.Application {
	i := slices.IndexFunc(x.applications, func(app control.Application) bool { return slices.Contains(app.Workloads, workload) })
	if i < 0 {
		return nil
	}
	return &x.applications[i]
}

// An argument names one object on a command line.
type argument struct {
	name      string
	namespace string // the value of the flag -n, if the name alone is ambiguous
}

// appendTo returns a command with the argument.
func (a argument) appendTo(command shellword.Line) shellword.Line {
	command = command.Arg(a.name)
	if a.namespace != "" {
		command = command.Flag("-n", a.namespace)
	}
	return command
}

// argumentFor returns an argument that names only o. It avoids the flag -n, which not every command has.
func (x *Index) argumentFor(o health.Object) argument {
	candidates := []string{Of(o), o.Namespace + "/" + o.Name}
	if app := x.applicationOf(o); app != nil {
		candidates = slices.Insert(candidates, 0, app.Name+"/"+o.Name)
	}
	for _, arg := range candidates {
		if !NamesApplication(arg) && slices.Equal(x.find(arg, ""), []health.Object{o}) {
			return argument{name: arg}
		}
	}
	return argument{name: Of(o), namespace: o.Namespace}
}

// alternatives returns the arguments that select each of the objects.
func (x *Index) alternatives(objects []health.Object) string {
	var names []string
	for _, o := range objects {
		names = append(names, x.argumentFor(o).appendTo(shellword.Line{}).String())
	}
	slices.Sort(names)
	return strings.Join(names, " or ")
}

// Of returns the argument KIND/NAME for an object.
func Of(o health.Object) string { return strings.ToLower(o.Kind) + "/" + o.Name }

// shortKinds has the built-in kinds, with kubectl's abbreviations.
var shortKinds = map[string]string{
	"Pod": "po", "Deployment": "deploy", "StatefulSet": "sts", "DaemonSet": "ds", "ReplicaSet": "rs", "ReplicationController": "rc",
	"Job": "job", "CronJob": "cj", "Application": "app",
}

// isKind reports whether text names a kind as it does for kubectl.
func isKind(text, kind string) bool {
	return strings.EqualFold(text, kind) || strings.EqualFold(text, kind+"s") || text == shortKinds[kind]
}

// isBuiltIn reports whether text names a built-in kind.
func isBuiltIn(text string) bool {
	for kind := range shortKinds {
		if isKind(text, kind) {
			return true
		}
	}
	return false
}
