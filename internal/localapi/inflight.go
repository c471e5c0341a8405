package localapi

import (
	"net/http"
	"sync"

	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/server/filters"
)

// A requester is a party whose concurrent requests are limited together.
type requester struct{ namespace, user string }

// requesterOf treats the service accounts of a namespace as one party, because whoever has one of them can often
// create more. A controller of this process is a party of its own, although it has a service account's name.
func requesterOf(u user.Info) requester {
	_, isComponent := u.(componentUser)
	if namespace, _, err := serviceaccount.SplitUsername(u.GetName()); err == nil && !isComponent {
		return requester{namespace: namespace}
	}
	return requester{user: u.GetName()}
}

// limitPerRequester gives each requester the limits of concurrent requests that upstream's filter shares among all.
// So no pod can occupy the slots of the kubelet, a controller or another namespace. Upstream achieves that with
// priority and fairness, which needs an API and controllers of its own.
//
// A requester's filter takes about a kilobyte, and is kept until the server stops.
func limitPerRequester(api http.Handler, cfg *genericapiserver.Config) http.Handler {
	newFilter := func() http.Handler {
		return filters.WithMaxInFlightLimit(api, cfg.MaxRequestsInFlight, cfg.MaxMutatingRequestsInFlight, cfg.LongRunningFunc)
	}
	var byRequester sync.Map

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var who requester
		if u, ok := request.UserFrom(r.Context()); ok {
			who = requesterOf(u)
		}
		filter, ok := byRequester.Load(who)
		if !ok {
			filter, _ = byRequester.LoadOrStore(who, newFilter())
		}
		filter.(http.Handler).ServeHTTP(w, r)
	})
}
