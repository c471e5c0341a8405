package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/cli/podlogs"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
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

// find resolves the command's argument.
func (f *clusterFlags) find(ctx context.Context, s podSearch, text string) (*podlogs.Workload, error) {
	// A cluster has no applications, and only root can list a node's.
	apps, err := s.applications(ctx)
	if err != nil && objectname.NamesApplication(text) {
		return nil, err
	}
	scope := objectname.Scope{Namespace: s.namespace, Confined: f.namespace != "" && s.namespace != ""}
	return podlogs.Find(ctx, s.client, scope, text, s.exits, apps)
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
