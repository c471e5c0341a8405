package localapi

import (
	"net/http"

	"k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/warning"
)

// metricsAPIService is the APIService that metrics-server's chart and manifest contain.
const metricsAPIService = "v1beta1.metrics.k8s.io"

const metricsBuiltIn = `metrics-server is built into Holdfast, so "kubectl top" and autoscalers already work: do not install it`

// handlerChain is upstream's chain of filters, plus a warning for whoever installs metrics-server.
// Admission would be too late for it: Helm reads the APIService, finds that it belongs to no
// release, and stops without a write.
func handlerChain(api http.Handler, cfg *genericapiserver.Config) http.Handler {
	return genericapiserver.DefaultBuildHandlerChain(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if info, ok := request.RequestInfoFrom(r.Context()); ok && info.Resource == "apiservices" && info.Name == metricsAPIService {
			warning.AddWarning(r.Context(), "", metricsBuiltIn)
		}
		api.ServeHTTP(w, r)
	}), cfg)
}
