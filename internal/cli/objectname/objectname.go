// Package objectname resolves the arguments by which commands name applications, workloads and pods:
//
//	redis              anything of that name
//	deployment/redis   with a kind, spelled as for kubectl
//	blog/redis         in the namespace or the application blog
//	app/blog           an application
//
// It makes no requests. The caller supplies what exists, and decides whether it tries an application first.
package objectname

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// ErrNotFound is returned by [Index.Find] if nothing has the name.
var ErrNotFound = errors.New("no such pod or workload")

// An Index has the workloads and pods that an argument can name. The zero value is empty.
type Index struct {
	// Applications give APP/NAME its meaning. They may be nil.
	Applications []control.Application

	byName map[string][]health.Object
}

// Add adds objects under their own names.
func (x *Index) Add(objects ...health.Object) {
	for _, o := range objects {
		x.AddAs(o.Name, o)
	}
}

// AddAs adds an object under another name, such as a static pod under the name in its manifest.
func (x *Index) AddAs(name string, o health.Object) {
	if x.byName == nil {
		x.byName = map[string][]health.Object{}
	}
	x.byName[name] = append(x.byName[name], o)
}

// Find returns the one object that an argument names in a namespace, or in any if namespace is empty.
func (x *Index) Find(arg, namespace string) (health.Object, error) {
	qualifier, name, qualified := strings.Cut(arg, "/")
	if !qualified {
		qualifier, name = "", arg
	}

	ofKind, inScope := sets.New[health.Object](), sets.New[health.Object]()
	for _, o := range x.byName[name] {
		switch {
		case namespace != "" && o.Namespace != namespace:
		case qualifier == "" || isKind(qualifier, o.Kind):
			ofKind.Insert(o)
		case qualifier == o.Namespace || qualifier == x.applicationOf(o):
			inScope.Insert(o)
		}
	}
	found := ofKind.UnsortedList()
	if len(found) == 0 {
		found = inScope.UnsortedList()
	}

	switch len(found) {
	case 0:
		return health.Object{}, ErrNotFound
	case 1:
		return found[0], nil
	default:
		return health.Object{}, fmt.Errorf("%q is ambiguous: write %s", arg, alternatives(found, namespace == ""))
	}
}

func (x *Index) applicationOf(workload health.Object) string {
	for _, app := range x.Applications {
		if slices.Contains(app.Workloads, workload) {
			return app.Name
		}
	}
	return ""
}

// alternatives returns the arguments that select each of the objects.
func alternatives(objects []health.Object, withNamespace bool) string {
	var names []string
	for _, o := range objects {
		name := Of(o)
		if withNamespace {
			name += " -n " + o.Namespace
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return strings.Join(names, " or ")
}

// Of returns the argument KIND/NAME for an object.
func Of(o health.Object) string { return strings.ToLower(o.Kind) + "/" + o.Name }

// isKind reports whether text names a kind as it does for kubectl.
func isKind(text, kind string) bool {
	short := map[string]string{
		"Pod": "po", "Deployment": "deploy", "StatefulSet": "sts", "DaemonSet": "ds", "ReplicaSet": "rs", "ReplicationController": "rc", "CronJob": "cj",
		"Application": "app",
	}
	return strings.EqualFold(text, kind) || strings.EqualFold(text, kind+"s") || text == short[kind]
}

// CutApplication returns an argument without "app/", and whether it had that prefix.
func CutApplication(arg string) (name string, found bool) {
	if kind, name, ok := strings.Cut(arg, "/"); ok && isKind(kind, "Application") {
		return name, true
	}
	return arg, false
}

// Application returns the application that an argument names. The name of a workload does not stand for its
// application, because a command would then act on more than it was given; the error names the application.
func Application(apps []control.Application, arg string) (control.Application, error) {
	name, _ := CutApplication(arg)
	var names []string
	workloads := Index{Applications: apps}
	for _, app := range apps {
		if app.Name == name {
			return app, nil
		}
		names = append(names, app.Name)
		workloads.Add(app.Workloads...)
	}

	if workload, err := workloads.Find(name, ""); err == nil {
		return control.Application{}, fmt.Errorf("no application is named %q: %s is part of the application %q, so name that", arg, workload, workloads.applicationOf(workload))
	}
	return control.Application{}, fmt.Errorf("no application is named %q: the node has %s", arg, cmp.Or(strings.Join(names, ", "), "none"))
}
