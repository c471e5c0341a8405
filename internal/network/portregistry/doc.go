// Package portregistry records which Service or workload holds each port of the host.
//
// It has one rule: a port stays with its holder for as long as the holder requests it. The Service proxy, the
// binder and the kubelet's admission all decide through one [Registry], so the rule depends neither on who wrote
// an object nor on timing.
//
// A holder requests its port while its object in the API does, whether or not a pod runs. It also does so while
// the applied revision of its application does, because the objects of a stopped application do not exist, and
// a deleted object is created again. See [Registry.Reserve].
//
// The Registry watches no objects. It reads a holder from the API only when another object requests the port.
// The holds are saved, because the order in which things start after a reboot must not decide. They describe
// one host, so a restore drops them.
//
// Run starts no goroutine. A Registry is safe for concurrent use.
package portregistry
