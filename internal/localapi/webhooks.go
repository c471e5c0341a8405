package localapi

import (
	"net/http"
	"net/url"

	"k8s.io/apiserver/pkg/util/webhook"
	"k8s.io/client-go/rest"
)

// bypassProxy makes calls to a webhook's Service ignore HTTPS_PROXY, which a node
// may have for image pulls. A proxy cannot reach this node's pods.
func bypassProxy(resolver webhook.AuthenticationInfoResolver) webhook.AuthenticationInfoResolver {
	return directServices{resolver}
}

type directServices struct {
	webhook.AuthenticationInfoResolver
}

func (d directServices) ClientConfigForService(name, namespace string, port int) (*rest.Config, error) {
	config, err := d.AuthenticationInfoResolver.ClientConfigForService(name, namespace, port)
	if err != nil {
		return nil, err
	}
	config.Proxy = func(*http.Request) (*url.URL, error) { return nil, nil }
	return config, nil
}
