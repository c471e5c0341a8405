package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// The limits of one response of another host. The API itself ends a request after a minute.
const (
	remoteTimeout     = 90 * time.Second
	maxRemoteResponse = 64 << 20
)

// addRemoteFlags lets a command query the node on another host. Such a command ignores $KUBECONFIG, which often
// names a cluster that has nothing to do with this host's node.
func (g *global) addRemoteFlags(cmd *cobra.Command) {
	g.remote.addTo(cmd)
	cmd.Flag("kubeconfig").Usage = "kubeconfig of the node to query through its API (default this host's node, whatever $KUBECONFIG says)"
}

func (g *global) isRemote() bool { return g.remote != clusterFlags{} }

// noLocalNode adds the way to another host's node to an error of this host's, if the user seems to mean one.
func noLocalNode(err error) error {
	if path := os.Getenv(clientcmd.RecommendedConfigPathEnvVar); path != "" && errors.Is(err, instance.ErrNone) {
		return fmt.Errorf("%w; this command ignores $KUBECONFIG: to query that node, add %s", err, shellword.Line{}.Flag("--kubeconfig", path))
	}
	return err
}

// connectRemote returns a client of the node that the flags select. A node that cannot be reached counts as not running.
// A user who may not read the whole node's status gets that of the namespace of the kubeconfig's context.
func connectRemote(ctx context.Context, g *global) (*control.Client, error) {
	config, loader, err := g.remote.load(g)
	if err != nil {
		return nil, err
	}
	config.Timeout = remoteTimeout
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return limitedResponses{next} })
	api, err := corev1.NewForConfig(config)
	if err != nil {
		return nil, fmt.Errorf("create the API client: %w", err)
	}
	clientOf := func(namespace string) *control.Client {
		return control.NewRemoteClient(func(ctx context.Context, request string) (io.ReadCloser, error) {
			return api.RESTClient().Get().AbsPath(statusapi.PathOf(namespace)).Param(control.RemoteParam, request).Stream(ctx)
		})
	}

	// "holdfast wait" repeats failed requests until its timeout, so the cheapest request checks the access first.
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	client := clientOf("")
	_, err = client.Downloads(ctx)
	if namespace := g.remote.contextNamespace(loader); apierrors.IsForbidden(err) && namespace != "" {
		client = clientOf(namespace)
		_, err = client.Downloads(ctx)
	}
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

// limitedResponses is a transport whose responses fail after maxRemoteResponse bytes.
type limitedResponses struct{ next http.RoundTripper }

func (t limitedResponses) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(req)
	if err == nil {
		resp.Body = limitedBody{http.MaxBytesReader(nil, resp.Body, maxRemoteResponse)}
	}
	return resp, err
}

type limitedBody struct{ io.ReadCloser }

func (b limitedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if _, isTooLarge := errors.AsType[*http.MaxBytesError](err); isTooLarge {
		err = fmt.Errorf("the response is larger than %d MiB: check that the kubeconfig names a node of Holdfast", maxRemoteResponse>>20)
	}
	return n, err
}
