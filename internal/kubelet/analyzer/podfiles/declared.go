package podfiles

import (
	"os"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
)

// describe records a measurement of one of the container's VOLUME directories.
func (c *container) describe(b ephemeral.Bind, used ephemeral.Amount) ephemeral.DeclaredVolume {
	if _, ok := c.firstSizes[b]; !ok {
		c.firstSizes[b] = used.Bytes
	}
	volume := ephemeral.DeclaredVolume{Container: c.name, Bind: b, Amount: used, Written: used.Bytes > c.firstSizes[b]}
	// The runtime copies the image's own files there before it has created the container.
	if info, err := os.Stat(b.HostPath); err == nil && info.ModTime().After(c.created) {
		volume.Written = true
	}
	return volume
}
