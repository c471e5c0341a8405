//go:build full

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/gitserver"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// encodedMarker is the beginning of [testkit.Marker] in base64, as it is in the data of a Secret.
const encodedMarker = "aHVudGVy"

// unquotedSecret is the template of a chart whose author has forgotten "quote".
const unquotedSecret = `apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
stringData:
  password: {{ .Values.password }}
  generated: {{ print "hunter" 2 "-" (randAlpha 8) }}
  pin: {{ .Values.pin | default "none" }}
`

// failingHook is a hook that prints its password.
const failingHook = `apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  annotations: {helm.sh/hook: post-install, helm.sh/hook-delete-policy: hook-failed}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: main
        image: ` + busyboxImage + `
        command: [sh, -c, "echo cannot log in with $password; exit 1"]
        envFrom: [{secretRef: {name: "{{ .Release.Name }}"}}]
---
`

// chartWithPassword returns a HelmChart that gets a password from a Secret. The Secret is in no file, so no state file
// has a reason to contain the password.
func chartWithPassword(n *node, name, password, template string, spec ...string) string {
	n.t.Helper()
	secret := "{apiVersion: v1, kind: Secret, metadata: {name: " + name + `-values}, stringData: {values: "password: '` + password + `'"}}`
	n.kubectlIn(secret, "apply", "--server-side", "--filename=-")
	return n.namedChart(name, name, template, append(spec, "valuesSecrets: [{name: "+name+"-values, keys: [values]}]")...)
}

// wantNoSecret stops the agent, and searches the outputs, the node's reports and its files for the secret.
func wantNoSecret(n *node, outputs map[string]string) {
	n.t.Helper()
	outputs["events"] = n.kubectl("get", "events", "--all-namespaces", "-o", "json")
	outputs["annotations"] = n.kubectl("get", "secrets", "--selector=owner=helm", "-o", "jsonpath={.items[*].metadata.annotations}")
	for _, command := range []string{"status -o json", "status --past -o json", "sources -o json", "diff"} {
		outputs[command], _ = n.try(strings.Fields(command)...)
	}
	n.stopAgent()
	for _, file := range glob(n.t, n.root+"/logs/holdfast.log", n.root+"/history/*.json", n.root+"/state/applications.json") {
		outputs[filepath.Base(file)] = string(readBytes(n.t, file))
	}

	for place, text := range outputs {
		if i := max(strings.Index(text, testkit.Marker), strings.Index(text, encodedMarker)); i >= 0 {
			n.t.Errorf("%s has the secret after: %s", place, text[max(i-300, 0):i])
		}
	}
}

// testSecretsOfCharts makes each source of Helm's errors quote a password.
func testSecretsOfCharts(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.importBusybox()

	const labelled = `{apiVersion: v1, kind: ConfigMap, metadata: {name: "{{ .Release.Name }}", labels: {a: "{{ .Values.password }}"}, annotations: {HOOK} } }`
	installations := map[string]struct{ password, template, want string }{
		"parser":      {"*hunter2", unquotedSecret, "unknown anchor"},
		"template":    {"hunter2", `{{ fail (print "too weak: " .Values.password) }}`, "too weak"},
		"tpl":         {"{{hunter2", `{{ tpl .Values.password . }}`, "tpl"},
		"label":       {"hunter2 !", strings.Replace(labelled, "HOOK", "", 1), "a valid label"},
		"hook-object": {"hunter2 !", strings.Replace(labelled, "HOOK", "helm.sh/hook: pre-install", 1), "a valid label"},
		"hook-log":    {"hunter2", failingHook + unquotedSecret, "cannot log in with ***"},
	}
	for name, c := range installations {
		n.write(name+".yaml", chartWithPassword(n, name, c.password, c.template, "backOffLimit: 0"))
	}
	upgrades := map[string]string{"client": `serverSide: "false"`, "server": `serverSide: "true"`}
	for name, method := range upgrades {
		n.write(name+".yaml", chartWithPassword(n, name, "hunter2", unquotedSecret, method))
		// Only an upgrade is checked, so this number reaches the API, whose error may quote the Secret.
		n.write("new-"+name+".yaml", chartWithPassword(n, "new-"+name, "hunter2", unquotedSecret, method, "values: {pin: 1234}", "backOffLimit: 0"))
	}

	for name, c := range installations {
		n.awaitOutput("status "+name+" -o json", c.want)
	}
	outputs := map[string]string{}
	for name, method := range upgrades {
		n.awaitState(name, "Good", "")
		n.write(name+".yaml", chartWithPassword(n, name, "hunter2", unquotedSecret, method, "values: {pin: 1234}"))
	}
	for name := range upgrades {
		n.awaitOutput("status new-"+name+" -o json", "the installation failed")
		n.awaitState(name, "Held", "a value of the wrong type")
		outputs["history "+name] = n.holdfast("history", name, "-o", "json")
	}
	wantNoSecret(n, outputs)
}

// testSecretsInGit commits mistyped Secrets, kustomizations and a chart. The server repeats a wrong token.
func testSecretsInGit(t *testing.T) {
	t.Parallel()
	s := gitserver.Start(t)
	n := newNode(t)
	n.flags = configFlags(t, overHTTPS(s, "ref: main"))
	s.Commit("first", commitFiles{"site.yaml": configMap("site", "name: first")})
	n.up()

	n.waitForCommit(s.Commit("chart", commitFiles{"chart.yaml": chartWithPassword(n, "chart", "*hunter2", unquotedSecret)}))
	n.awaitOutput("status -o json", "unknown anchor")

	const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData:\n  password: "
	s.Commit("typos", commitFiles{
		"plain.yaml":                   secret + "*hunter2\n",
		"generator/kustomization.yaml": "secretGenerator: [{name: db, literals: [A=hunter2, A=hunter2]}]\n",
		"patch/kustomization.yaml":     "patches: [{path: secret.yaml}]\n",
		"patch/secret.yaml":            secret + "hunter2\n",
	})
	n.awaitOutput("sources -o json", "plain.yaml", "the same key twice", "no unique target")
	outputs := map[string]string{}
	outputs["status with the typos"], _ = n.try("status", "-o", "json")

	testkit.Must(t, os.WriteFile(s.TokenFile, []byte("hunter2"), 0o600))
	n.eventually("the server rejects the token", func() error {
		outputs["fetch"], _ = n.try("sources", "fetch")
		return containsAll(outputs["fetch"], "401")
	})
	wantNoSecret(n, outputs)
}

func TestSecretFileWarnings(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	testkit.Must(t, os.Chmod(n.root, 0o755))
	n.up()
	n.write("db.yaml", "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData:\n  password: #x7Kp\n")

	n.wantOutput(n.holdfast("check", n.root+"/manifests"), "db.yaml:5", "the value is null")
	testkit.Must(t, os.Chmod(n.root+"/manifests", 0o755))
	n.waitForFileProblem(health.SecretFileReadable, "db.yaml")
	n.repair(health.SecretFileReadable, "")
}
