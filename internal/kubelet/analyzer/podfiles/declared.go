package podfiles

import (
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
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

	var parent string
	for _, other := range c.others {
		at := filepath.Clean(other.ContainerPath)
		if relative, ok := fspath.Rel(b.ContainerPath, at); ok && relative != "." && len(at) > len(parent) {
			parent = at
			volume.Hidden = filepath.Join(other.HostPath, relative)
		}
	}
	return volume
}
