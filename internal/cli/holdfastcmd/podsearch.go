package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/cli/podlogs"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// A podSearch is where a command looks for a name.
type podSearch struct {
	client    kubernetes.Interface
	node      *instance.Instance // nil for another host's cluster
	namespace string
	exits     []journal.Exit
}

// find resolves the command's argument: in the selected namespace, else as an application, else in any namespace.
func (f *clusterFlags) find(ctx context.Context, s podSearch, text string) (*podlogs.Workload, error) {
	if _, ok := objectname.CutApplication(text); ok {
		apps, err := s.applications(ctx)
		if err != nil {
			return nil, err
		}
		return s.application(apps, text)
	}
	workload, errNamespace := podlogs.Find(ctx, s.client, s.namespace, text, s.exits, nil)
	if !errors.Is(errNamespace, podlogs.ErrNoPods) {
		return workload, errNamespace
	}

	apps, _ := s.applications(ctx) // a cluster has none, and only root can list a node's
	if app, err := objectname.Application(apps, text); err == nil {
		if found := inNamespace(app.Workloads, f.namespace); len(found) > 0 {
			return podlogs.Of(s.client, found), nil
		}
	}
	workload, err := podlogs.Find(ctx, s.client, f.namespace, text, s.exits, apps)
	if errors.Is(err, podlogs.ErrNoPods) || apierrors.IsForbidden(err) {
		return nil, errNamespace
	}
	return workload, err
}

// inNamespace returns the objects of a namespace, or all if namespace is empty.
func inNamespace(objects []health.Object, namespace string) []health.Object {
	return slices.DeleteFunc(slices.Clone(objects), func(o health.Object) bool { return namespace != "" && o.Namespace != namespace })
}

func (s podSearch) applications(ctx context.Context) ([]control.Application, error) {
	if s.node == nil {
		return nil, errors.New("applications are known only on a standalone node's host: name a workload")
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	apps, err := control.NewClient(s.node.ControlSocket()).Applications(ctx)
	if err != nil {
		return nil, fmt.Errorf("list applications: %w", err)
	}
	return apps, nil
}

func (s podSearch) application(apps []control.Application, arg string) (*podlogs.Workload, error) {
	app, err := objectname.Application(apps, arg)
	if err != nil {
		return nil, err
	}
	if len(app.Workloads) == 0 {
		return nil, fmt.Errorf(`application %s has no workloads: see "holdfast status"`, app.Name)
	}
	return podlogs.Of(s.client, app.Workloads), nil
}
