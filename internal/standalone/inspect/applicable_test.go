package inspect

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

const webDeployment = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: c
        image: i
`

func TestCheckFindsWhatHasNoEffect(t *testing.T) {
	const (
		gadget = "{apiVersion: example.com/v1, kind: Gadget, metadata: {name: g}, sise: 1}"
		crd    = `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: gadgets.example.com}, spec: {
  group: example.com, scope: Namespaced, names: {kind: Gadget, plural: gadgets},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}`
		container = "-:12: Deployment default/web: spec.template.spec.containers[0]."
	)
	installed := apikinds.NewParser().Parse("crd.yaml", []byte(crd)).Documents[0].Object.(*apiextensionsv1.CustomResourceDefinition)
	for name, test := range map[string]struct {
		text string
		cfg  CheckConfig
		want []string // prefixes
	}{
		"two names for one port": {
			text: webDeployment + "        ports: [{name: a, containerPort: 80}, {name: b, containerPort: 80, protocol: TCP}]\n",
			want: []string{container + `ports: two items have the key [containerPort=80,protocol="TCP"]`},
		},
		"one port for two protocols": {text: webDeployment + "        ports: [{containerPort: 53}, {containerPort: 53, protocol: UDP}]\n"},
		"a shadowed variable":        {text: webDeployment + "        env: [{name: A, value: a}, {name: A, value: b}]\n"},
		"two aliases for one address": {
			text: webDeployment + "      hostAliases: [{ip: 192.0.2.1, hostnames: [a]}, {ip: 192.0.2.1, hostnames: [b]}]\n",
			want: []string{"-:12: Deployment default/web: spec.template.spec.hostAliases: two items"},
		},
		"a capability without effect": {text: webDeployment + "        securityContext: {capabilities: {drop: [CAP_NET_RAW]}}\n"},
		"a misspelled exemption": {
			text: `{apiVersion: v1, kind: ConfigMap, metadata: {name: c, annotations: {holdfast.dev/prune: "never"}}}`,
			want: []string{`-:1: ConfigMap default/c: metadata.annotations[holdfast.dev/prune]: unsupported value "never"`},
		},
		"an unknown kind":   {text: gadget, want: []string{"-:1: Gadget g: kind: no CustomResourceDefinition"}},
		"a skipped kind":    {text: gadget, cfg: CheckConfig{SkipUnknownKinds: true}},
		"an installed kind": {text: gadget, cfg: CheckConfig{CRDs: []apiextensionsv1.CustomResourceDefinition{*installed}}, want: []string{"-:1: Gadget g: sise: unknown field"}},
	} {
		t.Run(name, func(t *testing.T) {
			test.cfg.NodeName, test.cfg.Stdin = "edge-1", []byte(test.text)
			result, err := Check(t.Context(), test.cfg)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, p := range result.Problems {
				got = append(got, p.String()+"; "+string(p.Hint))
			}
			samePrefix := cmp.Comparer(func(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) })
			if diff := cmp.Diff(got, test.want, samePrefix); diff != "" {
				t.Errorf("problems (-got +want):\n%s", diff)
			}
		})
	}
}

func TestDiffWarnsOfADeletedClaim(t *testing.T) {
	const pod = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers:\n  - {name: c, image: one}\n"
	in, dir := appliedInstance(t, map[string]string{"web.yaml": pod})
	report := control.Report{Warnings: []health.Problem{{Code: health.ClaimDeleting, Object: health.Pod("default", "web"), Message: "its data is deleted"}}}
	for image, want := range map[string]bool{"one": false, "two": true} {
		write(t, dir, map[string]string{"web.yaml": strings.Replace(pod, "one", image, 1)})
		got, err := Diff(t.Context(), in, DiffConfig{}, report)
		if err != nil || got.Changes[0].ErasesData != want {
			t.Errorf("image %s: got %+v, %v; want erasesData %v", image, got.Changes, err, want)
		}
	}
}
