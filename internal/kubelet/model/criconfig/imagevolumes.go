package criconfig

import (
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/util/version"
)

// firstWithImageVolumes is the first containerd version that supports image volumes.
const firstWithImageVolumes = "2.1"

// CheckImageVolumes returns an error if the runtime is known not to support image volumes. Such a
// runtime would report a misleading error about an empty host path.
func (n *Node) CheckImageVolumes() error {
	text, ok := strings.CutPrefix(n.RuntimeVersion, "containerd://")
	if !ok {
		return nil
	}
	v, err := version.ParseGeneric(text)
	if err != nil || v.AtLeast(version.MustParseGeneric(firstWithImageVolumes)) {
		return nil
	}
	return fmt.Errorf("this node's container runtime, containerd %s, cannot mount an image as a volume: version %s or later is required", text, firstWithImageVolumes)
}
