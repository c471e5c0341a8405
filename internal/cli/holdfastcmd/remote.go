package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
)

// addRemoteFlags lets a command query the node on another host. Such a command ignores $KUBECONFIG, which often
// names a cluster that has nothing to do with this host's node.
func (g *global) addRemoteFlags(cmd *cobra.Command) {
	g.remote.addTo(cmd)
	cmd.Flag("kubeconfig").Usage = "kubeconfig of the node to query through its API (default this host's node, whatever $KUBECONFIG says)"
}

func (g *global) isRemote() bool { return g.remote != clusterFlags{} }

// connectRemote returns a client of the node that the flags select. A node that cannot be reached counts as not running.
func connectRemote(ctx context.Context, g *global) (*control.Client, error) {
	config, _, err := g.remote.config(g)
	if err != nil {
		return nil, err
	}
	api, err := corev1.NewForConfig(config)
	if err != nil {
		return nil, fmt.Errorf("create the API client: %w", err)
	}
	client := control.NewRemoteClient(func(ctx context.Context, request string) (io.ReadCloser, error) {
		return api.RESTClient().Get().AbsPath(statusapi.Path).Param(control.RemoteParam, request).Stream(ctx)
	})

	// "holdfast wait" repeats failed requests until its timeout, so the cheapest request checks the access first.
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	_, err = client.Downloads(ctx)
	failure, _ := errors.AsType[*net.OpError](err)
	switch {
	case err == nil:
		return client, nil
	case ctx.Err() != nil, failure != nil && failure.Op == "dial":
		return nil, &exitError{exitNotRunning, fmt.Errorf("the node is not running, or cannot be reached: %w", err)}
	case apierrors.IsUnauthorized(err):
		return nil, fmt.Errorf(`%s rejects the credentials, which may have expired or been revoked: create new ones with "holdfast kubeconfig" on the node`, config.Host)
	case apierrors.IsForbidden(err):
		return nil, fmt.Errorf("%w; docs/install/api-access.md shows how to grant that permission", err)
	default:
		return nil, fmt.Errorf("query %s, which must be a standalone node of Holdfast 0.12.0 or later: %w", config.Host, err)
	}
}
