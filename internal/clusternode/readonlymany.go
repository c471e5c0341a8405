package clusternode

import "github.com/holdfast-dev/holdfast/internal/clusternode/preflight"

// The values of Config.ReadOnlyMany.
const (
	Writable = "writable"
	ReadOnly = "read-only"
)

// writesReadOnlyMany reports whether pods may write to ReadOnlyMany volumes. It logs a warning on an upgraded node
// whose operator has not decided that.
func (n *Node) writesReadOnlyMany() bool {
	if n.cfg.ReadOnlyMany != "" {
		return n.cfg.ReadOnlyMany == Writable
	}
	if preflight.WritesReadOnlyMany(n.cfg.Root) {
		return true
	}
	n.log.Warn("ReadOnlyMany volumes stay read-only on this upgraded node, unlike on new nodes",
		"detail", "pass --read-only-many=writable to follow upstream, or --read-only-many=read-only to keep the protection")
	return false
}
