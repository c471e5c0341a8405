// Package metricsserver implements the Kubernetes resource metrics API. It scrapes every kubelet,
// converts CPU counters to rates, and serves node and pod usage as metrics.k8s.io for autoscalers
// and kubectl top. It also serves metrics.holdfast.dev: usage against requests and limits, volumes,
// the history of both, and scrape status.
//
// It uses neither the generic API server nor informers. They build an object per item and hold whole
// lists, which is most of upstream's CPU and memory. The price is its own content negotiation, discovery
// and delegated authentication, which are tested against upstream's serializers and a real kube-apiserver.
//
// # Data flow
//
//	API server ─► apiwatch ─► inventory ───────────────┐
//	                            │ nodes                ▼
//	kubelets ─► nodeclient ─► scrape ─► store ──────► api ─► serving ─► clients
//	                                                            │
//	                                                            ▼
//	                                                       serving/auth
//
// Open package scrape first: it decides when each node is scraped. Package store then turns samples
// into usage, and package api joins that usage with the inventory of pods and nodes to serve a
// request. Package history, if enabled, observes the store and is a third source of package api.
//
// This package only wires those together. A [Pipeline] is everything up to the API handler, which
// `holdfast up` mounts in its embedded API server. A [Server] adds its own HTTPS port, for a
// cluster's aggregation layer.
//
// # Goroutines
//
// [Pipeline.Run] runs one goroutine each for the event recorder, the pod watch, the node watch and
// the scraper. The scraper starts once the nodes are listed.
// [Server.Run] adds one each for the watch of the authentication ConfigMap, readiness and the HTTPS server.
// Both stop their components in reverse order when the context is done, and wait for them.
package metricsserver
