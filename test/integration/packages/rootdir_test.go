//go:build full

package packages

import (
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/release"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// The unit's node has another root directory, and a second node was started by hand.
func TestRemovalStopsEveryNode(t *testing.T) {
	testenv.Need(t, "dpkg")
	h := newHost(t)
	h.sh(`mkdir -p /var/lib/edge/manifests
		echo '{apiVersion: holdfast.dev/v1alpha1, kind: NodeConfiguration, rootDir: /var/lib/edge}' >/etc/holdfast.yaml
		echo HOLDFAST_ARGS=--config /etc/holdfast.yaml >/etc/default/holdfast
		dpkg --force-depends --force-confold --install "$1"
		cp /usr/share/holdfast/examples/storage.yaml /var/lib/edge/manifests
		/usr/bin/holdfast up --detach --root-dir /var/lib/second --api-port 0 --kubelet-port 0`, release.Package(t, "1.0.0", "deb"))
	h.eventually("pgrep -f '^/demo '")
	h.sh("dpkg --remove holdfast; test -e /var/lib/edge/instance.json")
	if left := h.sh(`pgrep -af '^/demo |^/usr/(bin|libexec)/holdfast' || true`); left != "" {
		t.Errorf("left after the removal:\n%s", left)
	}
}
