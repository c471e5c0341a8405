package localapi

import (
	"context"
	"net"
	"net/http"
	"net/url"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/util/proxy"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/kubernetes/pkg/apis/core"
	noderest "k8s.io/kubernetes/pkg/registry/core/node/rest"
)

// nodeProxy is the subresource nodes/proxy for a node whose address is loopback or link-local, as on
// a host without an uplink. Upstream rejects those addresses, so that an edited Node cannot expose
// the host's private services. The one exception here is the kubelet of the node itself, at the
// configured address, which must present a certificate of the node's CA.
type nodeProxy struct {
	*noderest.ProxyREST
	name, address string
}

// allowOwnKubelet installs a nodeProxy among the core group's storages if the node needs one.
func (c Config) allowOwnKubelet(storages map[string]rest.Storage) {
	const resource = "nodes/proxy"
	if upstream, ok := storages[resource].(*noderest.ProxyREST); ok && !c.AdvertiseAddress.IsGlobalUnicast() {
		storages[resource] = &nodeProxy{upstream, c.NodeName, c.AdvertiseAddress.String()}
	}
}

// Connect implements rest.Connecter. An id with a scheme or a port is left to upstream.
func (p *nodeProxy) Connect(ctx context.Context, id string, opts runtime.Object, responder rest.Responder) (http.Handler, error) {
	if options, ok := opts.(*core.NodeProxyOptions); ok && id == p.name {
		kubelet, err := p.Connection.GetConnectionInfo(ctx, types.NodeName(id))
		if err == nil && kubelet.Hostname == p.address {
			location := &url.URL{
				Scheme: kubelet.Scheme, Host: net.JoinHostPort(kubelet.Hostname, kubelet.Port),
				Path: utilnet.JoinPreservingTrailingSlash("", options.Path),
			}
			return proxy.NewUpgradeAwareHandler(location, kubelet.Transport, true, false, proxy.NewErrorResponder(responder)), nil
		}
	}
	return p.ProxyREST.Connect(ctx, id, opts, responder)
}
