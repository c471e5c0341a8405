// Package clusterdns is the agent's side of cluster DNS.
//
// Names must resolve while the agent is stopped, so the server is a separate
// process, holdfast-dns (package nameserver), that outlives it:
//
//	API ──> Publisher ──> zone file ──> holdfast-dns ──> host's resolvers
//	        Supervisor ──> control socket ──┘
//
// The Publisher turns Services, EndpointSlices and the node's Settings into the
// records that CoreDNS would serve. The Supervisor adopts, starts and replaces the
// process. Each runs in the goroutine of its Run.
//
// The server listens on a free port of the bridge's address, and the Service proxy
// redirects port 53 of that address to it. It therefore does not conflict with a
// resolver that is bound to 0.0.0.0:53.
package clusterdns

import "github.com/holdfast-dev/holdfast/internal/nodemodel/zonefile"

// Domain is the cluster domain.
const Domain = zonefile.Domain
