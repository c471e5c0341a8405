// Package checksum computes the checksum of the upstream kubelet's checkpoint files: the 32-bit
// FNV-1a hash of a dump of a Go value. The dump includes the names of types and fields.
package checksum

import (
	"hash/fnv"

	"k8s.io/utils/dump"
)

// Of returns the checksum of a value whose types have upstream's names.
func Of(value any) uint32 { return OfDump(dump.ForHash(value)) }

// OfDump returns the checksum of the value that has the given dump.
func OfDump(text string) uint32 {
	hash := fnv.New32a()
	hash.Write([]byte(text))
	return hash.Sum32()
}
