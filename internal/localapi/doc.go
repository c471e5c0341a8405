// Package localapi is the embedded Kubernetes API of `holdfast up`: an etcd
// (package etcdstore), an API server built from upstream's registries, and the
// controllers that act on its objects (package controller/manager), all in this
// process. Defaulting, validation, admission, watch, server-side apply and
// OpenAPI are upstream's own code.
//
// # Use
//
//	api, err := localapi.New(localapi.Config{
//		DataDir: "/var/lib/holdfast/etcd", PKIDir: "/var/lib/holdfast/pki",
//		RunDir: "/run/holdfast/ID", NodeName: "node1",
//		AdvertiseAddress: netip.MustParseAddr("10.88.0.1"), Log: log,
//	})
//	group.AddReady("api", api.Run, api.Ready())
//	group.Add("api on the bridge", func(ctx context.Context) error {
//		l, err := net.Listen("tcp", "10.88.0.1:6443")
//		…
//		return api.Serve(ctx, l)
//	})
//
// New issues the certificates and opens the listeners, so addresses and client
// configurations are available before Run. A Server's methods may be called from
// any goroutine. It writes only to DataDir, PKIDir (see package pki), RunDir and
// OpenAPIDir.
//
// # Guarantees
//
// Acknowledged writes survive kill -9, except the renewals of Leases (package leasestore). Anonymous
// requests get status 401, even for /healthz and /version. Requests are authorized by RBAC with upstream's
// default roles; there is no node authorizer, so group system:nodes is bound to role system:node.
// Controllers act under upstream's user names, but get their permissions from an in-process token
// (componentauth.go). Only the node's own kubelet may create mirror pods that refer to API objects. A
// store that is locked, damaged or from a newer release gives an error that names the remedy.
//
// # What is served
//
// All stable groups of kube-apiserver, including custom resources, admission
// webhooks and policies, and APIServices. docs/reference/api.md lists the
// differences from a cluster. Routing to Services and enforcing NetworkPolicies
// are not this package's work.
//
// # Cost
//
// An empty node pays only for what it uses. Controllers and the configurable
// admission plugins start when their resource first has an object (usage.go),
// OpenAPI documents are served from disk (package openapidoc), the schemas of
// custom resources are loaded on demand (package crdserving), and no resource has
// a watch cache (storages.go).
//
// Watch caches would cost memory and wake-ups for few clients. The garbage collector too watches a
// resource only from its first object on. The node's heartbeats are skipped only while no other process
// reads or watches them.
package localapi
