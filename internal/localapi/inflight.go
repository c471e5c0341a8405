package localapi

import (
	"net/http"
	"slices"

	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/metrics"
	"k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/server/filters"

	"github.com/holdfast-dev/holdfast/internal/lib/fairshare"
)

// A requester is a party whose concurrent requests are limited together.
type requester struct{ namespace, user string }

// requesterOf treats the service accounts of a namespace as one party, because whoever has one of them can often
// create more.
func requesterOf(u user.Info) requester {
	if namespace, _, err := serviceaccount.SplitUsername(u.GetName()); err == nil {
		return requester{namespace: namespace}
	}
	return requester{user: u.GetName()}
}

// limitInFlight limits the concurrent requests of all clients together to upstream's 400 reads and 200 writes. Each
// requester gets a fair share of those, so that no pod can lock out another namespace. Upstream achieves that with
// priority and fairness, which needs an API and controllers of its own.
//
// The node's own requests have as many slots again. As upstream, the group system:masters is never rejected.
func limitInFlight(api http.Handler, cfg *genericapiserver.Config, isOwn func(*http.Request) bool) http.Handler {
	total := filters.WithMaxInFlightLimit(api, 2*cfg.MaxRequestsInFlight, 2*cfg.MaxMutatingRequestsInFlight, cfg.LongRunningFunc)
	reads := fairshare.New[requester](cfg.MaxRequestsInFlight / 2)
	writes := fairshare.New[requester](cfg.MaxMutatingRequestsInFlight / 2)

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Upstream's earlier filters have rejected a request without these.
		u, _ := request.UserFrom(r.Context())
		info, _ := request.RequestInfoFrom(r.Context())
		if isOwn(r) || slices.Contains(u.GetGroups(), user.SystemPrivilegedGroup) || cfg.LongRunningFunc(r, info) {
			total.ServeHTTP(w, r)
			return
		}

		slots := writes
		if info.Verb == "get" || info.Verb == "list" {
			slots = reads
		}
		who := requesterOf(u)
		if !slots.Acquire(who) {
			metrics.RecordRequestTermination(r, info, metrics.APIServerComponent, http.StatusTooManyRequests)
			w.Header().Set("Retry-After", "1")
			http.Error(w, "Too many requests, please try again later.", http.StatusTooManyRequests)
			return
		}
		defer slots.Release(who)
		total.ServeHTTP(w, r)
	})
}
