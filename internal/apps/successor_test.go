package apps

import (
	"fmt"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
)

func TestSuccessorByVolume(t *testing.T) {
	const deployment = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s}, spec: {selector: {matchLabels: {a: b}}, template: {
  metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /v}]}], volumes: [{name: v, %s}]}}}}`

	for volume, want := range map[string]bool{"persistentVolumeClaim: {claimName: data}": true, "hostPath: {path: /srv/media}": false} {
		only := func(name string) *input {
			parsed := apikinds.NewParser().Parse(name+".yaml", fmt.Appendf(nil, deployment, name, volume))
			return newInput(manifestdir.Set{Documents: parsed.Documents}, true)
		}
		c := &Controller{}
		follow(c, only("player"), "player")
		c.apps["player"].Accept()

		follow(c, only("downloader"))
		if got := c.apps["downloader"].Active != nil; got != want {
			t.Errorf("%s: continues the removed application: got %v, want %v", volume, got, want)
		}
	}
}
