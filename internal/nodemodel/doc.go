// Package nodemodel groups the packages that describe a standalone node. The node's components and the
// commands share them, and they import neither.
//
//	instance     the root directory, its identity, its lock and how its last agent ended
//	nodeconfig   the configuration
//	control      the control socket and the status report
//	zonefile     the DNS records that the agent passes to the name server
package nodemodel
