package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/cli/podlogs"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// A logSearch is where the logs command looks for a name.
type logSearch struct {
	client    kubernetes.Interface
	node      *instance.Instance // nil for another host's cluster
	namespace string
	exits     []journal.Exit
}

// find resolves the command's argument: in the selected namespace, else as an application, else in any namespace.
func (f *logFlags) find(ctx context.Context, s logSearch, text string) (*podlogs.Workload, error) {
	if kind, name, qualified := strings.Cut(text, "/"); qualified && (kind == "app" || strings.EqualFold(kind, "application")) {
		return s.application(ctx, name)
	}
	workload, errNamespace := podlogs.Find(ctx, s.client, s.namespace, text, s.exits)
	if !errors.Is(errNamespace, podlogs.ErrNoPods) || f.namespace != "" {
		return workload, errNamespace
	}
	if workload, err := s.application(ctx, text); err == nil {
		return workload, nil
	}
	workload, err := podlogs.Find(ctx, s.client, "", text, s.exits)
	if errors.Is(err, podlogs.ErrNoPods) || apierrors.IsForbidden(err) {
		return nil, errNamespace
	}
	return workload, err
}

func (s logSearch) application(ctx context.Context, name string) (*podlogs.Workload, error) {
	if s.node == nil {
		return nil, errors.New("applications are known only on a standalone node's host: name a workload")
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	applications, err := control.NewClient(s.node.ControlSocket()).Applications(ctx)
	if err != nil {
		return nil, fmt.Errorf("list applications: %w", err)
	}
	for _, app := range applications {
		if app.Name == name && len(app.Workloads) > 0 {
			return podlogs.Of(s.client, app.Workloads), nil
		}
	}
	return nil, fmt.Errorf(`no application named %q has workloads: see "holdfast status"`, name)
}
