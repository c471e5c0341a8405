// Package netpolicy enforces NetworkPolicies on a standalone node.
//
// The rules are in one nftables table, "inet holdfast-ID", drawn in render.go. A packet must pass
// every table, so no rule of the host's firewall overrides them, and they apply while the agent is
// stopped. Each change replaces them all atomically. Policies have no limit of size. A second table,
// of the family bridge or netdev, keeps pods from using each other's addresses; see guard.go.
//
//	policies ── API, manifest directory ─┐
//	labels ──── API ─────────────────────┼─► plan ─► table
//	addresses ─ container runtime ───────┘
//
// Addresses come from the runtime because a pod's status may lag, or be stale after a reboot with a
// full store. [Enforcer.Intercept] delays the creation of each container until the rules cover its
// sandbox, so no container runs unprotected.
//
// Without policies there are no tables, and one watch of the API. Run's goroutine alone touches the
// kernel. It owns the goroutines of the informers and of the watcher of the host's network.
package netpolicy
