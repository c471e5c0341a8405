package apps

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
)

func TestSuccessorByVolume(t *testing.T) {
	const deployment = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s}, spec: {selector: {matchLabels: {a: b}}, template: {
  metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: %s, volumeMounts: [{name: v, mountPath: /v}]}], volumes: [{name: v, %s}]}}}}`

	for _, tc := range []struct {
		image, volume string // NAME is that of the application
		want          bool
	}{
		{"NAME", "persistentVolumeClaim: {claimName: data}", true},
		{"NAME", "persistentVolumeClaim: {claimName: NAME}", false},
		{"redis", "persistentVolumeClaim: {claimName: NAME}", true},
		{"redis", "hostPath: {path: /srv/media}", false},
	} {
		only := func(name string) *input {
			text := strings.ReplaceAll(fmt.Sprintf(deployment, name, tc.image, tc.volume), "NAME", name)
			parsed := apikinds.NewParser().Parse(name+".yaml", []byte(text))
			return newInput(manifestdir.Set{Documents: parsed.Documents}, true)
		}
		c := &Controller{}
		follow(c, only("player"), "player")
		c.apps["player"].Accept()

		follow(c, only("downloader"))
		if got := c.apps["downloader"].Active != nil; got != tc.want {
			t.Errorf("%s on %s: continues the removed application: got %v, want %v", tc.image, tc.volume, got, tc.want)
		}
	}
}

func TestSuccessorByChart(t *testing.T) {
	only := func(name, values string) *input {
		const chart = `{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: %s}, spec: {chart: "oci://example.com/app", valuesContent: %q}}`
		parsed := apikinds.NewParser().Parse(name+".yaml", fmt.Appendf(nil, chart, name, values))
		return newInput(manifestdir.Set{Documents: parsed.Documents}, true)
	}
	for values, want := range map[string]bool{"image: redis": true, "image: nginx": false} {
		c := &Controller{}
		follow(c, only("kv", "image: redis"), "kv")
		c.apps["kv"].Accept()

		follow(c, only("store", values))
		if got := c.apps["store"].Active != nil; got != want {
			t.Errorf("%s: continues the removed application: got %v, want %v", values, got, want)
		}
	}
}
