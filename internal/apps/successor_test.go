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
		{"redis", "hostPath: {path: /srv/NAME}", true},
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
	const (
		release  = `{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: %[1]s}, spec: {chart: "oci://example.com/%[2]s", set: {name: %[1]s}}}`
		workload = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: kv}, spec: {selector: {matchLabels: {a: b}}, template: {
  metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /v}]}], volumes: [{name: v, %s}]}}}}`
		claim = "persistentVolumeClaim: {claimName: kv}"
	)
	parser := apikinds.NewParser()
	only := func(name, chart string) *input {
		return newInput(manifestdir.Set{Documents: parser.Parse(name+".yaml", fmt.Appendf(nil, release, name, chart)).Documents}, true)
	}
	for _, tc := range []struct {
		chart, volume string
		want          bool
	}{
		{"redis", claim, true},
		{"redis", "hostPath: {path: /srv/kv}", true},
		{"redis", "emptyDir: {}", false},
		{"nginx", claim, false},
	} {
		c := &Controller{}
		follow(c, only("kv", "redis"), "kv")
		c.apps["kv"].Accept()
		c.apps["kv"].objects = parser.Parse("rendered.yaml", fmt.Appendf(nil, workload, tc.volume)).Documents

		follow(c, only("store", tc.chart))
		if got := c.apps["store"].Active != nil; got != tc.want {
			t.Errorf("%s after %s: continues the removed application: got %v, want %v", tc.chart, tc.volume, got, tc.want)
		}
	}
}
