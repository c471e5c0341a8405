package pitfalls

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
)

func TestIneffective(t *testing.T) {
	object := func(apiVersion, kind, meta, rest string) string {
		return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {%s}, %s}\n", apiVersion, kind, meta, rest)
	}
	pod := func(container string) string {
		return object("v1", "Pod", "name: p", "spec: {containers: [{name: c, image: i, "+container+"}]}")
	}
	system := func(name string) string {
		return object("v1", "ConfigMap", "name: "+name+", namespace: kube-system", "data: {}")
	}
	const literal = ": its ${…} is used as it is written; the node replaces no variables"

	for name, test := range map[string]struct{ text, want string }{
		"a prefixed capability":   {pod("securityContext: {capabilities: {drop: [ALL, CAP_NET_RAW]}}"), `drop[1]: "CAP_NET_RAW" has no effect`},
		"a misspelled capability": {pod("securityContext: {capabilities: {add: [net_admin, NET_ADMN]}}"), `did you mean "NET_ADMIN"?`},

		"CoreDNS":           {system("coredns-custom"), "set dns.hosts, dns.rewrites or dns.forwardZones"},
		"local-path":        {system("local-path-config"), "set disks.directoryClassMap.local-path.hostDir"},
		"another ConfigMap": {system("settings"), ""},
		"another namespace": {object("v1", "ConfigMap", "name: coredns", "data: {}"), ""},
		"the owner's CoreDNS": {system("coredns") + object("v1", "Pod", "name: p, namespace: kube-system",
			"spec: {containers: [{name: c, image: i}], volumes: [{name: v, configMap: {name: coredns}}]}"), ""},

		"two variables":           {pod("env: [{name: A, value: a}, {name: B, value: 'hunter2${X}'}, {name: C, value: '${Y}'}]"), "spec.containers[0].env[1].value" + literal},
		"a variable of that name": {pod("envFrom: [{secretRef: {name: s}}], env: [{name: TZ, value: '${TZ:=UTC}'}]"), "env[0].value" + literal},
		"a path":                  {pod("workingDir: '${HOME}'"), "workingDir" + literal},
		"an annotation":           {object("v1", "ServiceAccount", "name: s, annotations: {a.example/b: '${X}'}", "secrets: []"), "annotations[a.example/b]" + literal},
		"a route":                 {object("traefik.io/v1alpha1", "IngressRoute", "name: r", "spec: {routes: [{match: 'Host(`a.${DOMAIN}`)'}]}"), "spec.routes[0].match" + literal},

		"a command":                {pod("command: [sh, -c, 'echo ${A}'], args: ['${B}'], livenessProbe: {exec: {command: [sh, -c, '${C}']}}"), ""},
		"a script in a ConfigMap":  {object("v1", "ConfigMap", "name: c", "data: {run.sh: 'echo ${A}'}"), ""},
		"a password":               {object("v1", "Secret", "name: s", "stringData: {a: '${A}'}"), ""},
		"a script in a variable":   {pod(`env: [{name: A, value: "cd\necho ${B}"}]`), ""},
		"another variable":         {pod("env: [{name: HOST, value: db}, {name: URL, value: 'jdbc://${HOST}'}]"), ""},
		"a variable from a Secret": {pod("envFrom: [{secretRef: {name: s}}], env: [{name: URL, value: 'jdbc://${HOST}'}]"), ""},
		"other syntaxes":           {pod("env: [{name: A, value: '$(B) $${C} ${1} ${request_uri}'}, {name: D, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]"), ""},
		"an unknown controller":    {object("example.com/v1", "Collector", "name: c", "spec: {endpoint: '${POD_IP}'}"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			parsed := apikinds.NewParser().Parse("a.yaml", []byte(test.text))
			if len(parsed.Problems) > 0 {
				t.Fatal(parsed.Problems)
			}
			got := Ineffective(parsed.Documents)
			text := fmt.Sprint(got)
			if len(got) != min(len(test.want), 1) || !strings.Contains(text, test.want) || strings.Contains(text, "hunter2") {
				t.Errorf("got %s, want %q", text, test.want)
			}
		})
	}
}

func TestVariableInAnInvalidField(t *testing.T) {
	for _, text := range []string{
		"{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: i}, spec: {rules: [{host: 'a.${DOMAIN}'}]}}",
		"{apiVersion: v1, kind: Service, metadata: {name: s}, spec: {ports: [{port: '${PORT}'}]}}",
	} {
		got := apikinds.NewParser().Parse("a.yaml", []byte(text)).Problems
		if len(got) != 1 || !strings.Contains(string(got[0].Hint), "replaces no variables") {
			t.Errorf("got %v, want one problem whose remedy is about variables", got)
		}
	}
}
