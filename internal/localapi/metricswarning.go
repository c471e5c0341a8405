package localapi

import (
	"net/http"

	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/warning"

	"github.com/holdfast-dev/holdfast/internal/localapi/advice"
)

// warnOfMetricsServer adds a warning for a client that installs metrics-server. Admission would be too late for the
// warning: Helm reads the APIService, finds that it belongs to no release, and stops without a write.
func warnOfMetricsServer(api http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if info, ok := request.RequestInfoFrom(r.Context()); ok && info.Resource == "apiservices" && info.Name == advice.MetricsAPIService {
			warning.AddWarning(r.Context(), "", advice.MetricsServer)
		}
		api.ServeHTTP(w, r)
	})
}
