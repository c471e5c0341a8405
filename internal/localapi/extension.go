package localapi

import (
	"context"
	"net/http"

	apidiscoveryv2 "k8s.io/api/apidiscovery/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"

	"github.com/holdfast-dev/holdfast/internal/localapi/controller/claimprotection"
)

// An Extension serves additional API groups in this process, as an aggregated
// API server does in a cluster. Its methods may be called concurrently.
type Extension interface {
	// Handler receives the authorized requests for /apis/GROUP and below, with their RequestInfo.
	http.Handler
	// Discovery and Groups describe the groups, for aggregated and for legacy discovery.
	Discovery() []apidiscoveryv2.APIGroupDiscovery
	Groups() []metav1.APIGroup
	// OpenAPIV2 is one document in JSON; OpenAPIV3 has one for each "apis/GROUP/VERSION".
	OpenAPIV2() []byte
	OpenAPIV3() map[string][]byte
}

// Extend adds the groups of e. It must be called before Run.
func (s *Server) Extend(e Extension) { s.extensions = append(s.extensions, e) }

// ConnectKubelet gives the server its dialer for kubelets, and the node's static pods, whose claims
// it protects from deletion even while they have no mirror pod. It must be called before Run and
// KubeletClientConfig.
func (s *Server) ConnectKubelet(dial utilnet.DialFunc, staticPods claimprotection.StaticPods) {
	s.dialKubelet = dial
	s.staticPods = staticPods
}

// Handle serves a path outside the API groups, which RBAC authorizes as a non-resource URL. It also serves
// PATH/NAMESPACE, to the users of that namespace too; see [namespacePaths]. It must be called before Run.
func (s *Server) Handle(path string, h http.Handler) {
	if s.paths == nil {
		s.paths = map[string]http.Handler{}
	}
	s.paths[path] = h
}

// MayReadLogs reports whether the user of a request may read the logs of a namespace, or with "" those of all pods.
// ctx is that of a request for a path of [Server.Handle].
func (s *Server) MayReadLogs(ctx context.Context, namespace string) bool {
	u, _ := request.UserFrom(ctx) // Authentication has rejected a request without a user.
	logs := authorizer.AttributesRecord{User: u, Verb: "get", Namespace: namespace, Resource: "pods", Subresource: "log", ResourceRequest: true}
	decision, _, _ := s.api.Load().authorizer.Authorize(ctx, logs) // RBAC's errors are about missing roles, which allow nothing.
	return decision == authorizer.DecisionAllow
}

func installExtension(server *genericapiserver.GenericAPIServer, e Extension) {
	for _, group := range e.Groups() {
		server.Handler.NonGoRestfulMux.Handle("/apis/"+group.Name, e)
		server.Handler.NonGoRestfulMux.UnlistedHandlePrefix("/apis/"+group.Name+"/", e)
	}
	for _, group := range e.Discovery() {
		for _, v := range group.Versions {
			server.AggregatedDiscoveryGroupManager.AddGroupVersion(group.Name, v)
		}
	}
}
