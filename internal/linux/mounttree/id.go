package mounttree

import (
	"os"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

// MountID returns the mountinfo ID of the mount that contains an open file. See [filetree.MountID].
func MountID(file *os.File) (uint64, error) { return filetree.MountID(file) }
