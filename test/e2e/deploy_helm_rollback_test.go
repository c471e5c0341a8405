//go:build full

package e2e

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// appTemplate is a StatefulSet with the name of its release, and optionally a claim and a hook.
const appTemplate = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ .Release.Name }} }
spec:
  selector: {matchLabels: {app: {{ .Release.Name }} }}
  {{- if .Values.claim }}
  ` + claimedData + `
  {{- end }}
  template:
    metadata: {labels: {app: {{ .Release.Name }} }}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: main
        image: {{ .Values.image | default "` + demoImage + `" | quote }}
        imagePullPolicy: IfNotPresent
        args: {{ .Values.args | default (list "serve") | toJson }}
        {{- if not .Values.unprobed }}
        ` + readiness + `
        {{- end }}
        env: [{name: V, value: {{ .Values.version | default "first" }} }]
        {{- if .Values.claim }}
        volumeMounts: [{name: data, mountPath: /data}]
        {{- end }}
        {{- with .Values.command }}
        command: {{ toJson . }}
        {{- end }}
{{- if .Values.hook }}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: pre-upgrade}}
spec:
  template:
    spec: {restartPolicy: Never, containers: [{name: c, image: "` + demoImage + `", args: [echo, done]}]}
{{- end }}
`

// TestChartRollback makes bad edits of releases with and without data, all at once.
func TestChartRollback(t *testing.T) {
	t.Parallel()
	const crash = "command: [/demo, cat, /absent-file]"
	n := newIsolatedHost(t).startNode(t)
	source := t.TempDir()
	if err := os.Mkdir(filepath.Join(source, "templates"), 0o755); err != nil {
		t.Fatal(err)
	}
	writeFile(t, source+"/Chart.yaml", "{apiVersion: v2, name: app, version: 1.0.0}")
	writeFile(t, source+"/templates/app.yaml", appTemplate)
	archive := base64.StdEncoding.EncodeToString(readBytes(t, n.packageChart(source)))
	write := func(name string, values ...string) {
		n.write(name+".yaml", fmt.Sprintf("{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: %s}, spec: {chartContent: %s, values: {%s}}}\n",
			name, archive, strings.Join(values, ", ")))
	}

	write("plain")
	write("hook")
	write("unprobed", "unprobed: true")
	write("data", "claim: true")
	before := n.waitForApp("plain")
	n.waitForApp("hook")
	n.waitForApp("data")
	n.waitForApp("unprobed")

	// Helm sees this one ready, since it ends only after some seconds.
	write("unprobed", "unprobed: true", "args: [sleep, '5']")
	write("plain", "image: '"+absentImage+"'")
	write("hook", "hook: true", crash)
	write("data", "claim: true", "command: [/absent]")
	n.waitForFileProblem(health.ManifestNotApplied, "plain.yaml", "StatefulSet default/plain", "lastest", "stays at revision")
	n.write("plain.yaml", n.inlineChart("plain", appTemplate, "targetNamespace: typo"))
	n.awaitState("plain", "Held", "namespace typo does not exist")
	if got := n.waitForApp("plain"); got != before {
		t.Errorf("containers: got %s, want %s", got, before)
	}
	write("plain", crash)

	// The data is not at risk while no container has started.
	n.waitForFileProblem(health.RolledBack, "data.yaml", "cannot start")
	n.waitForApp("data", "Command:[]")
	write("data", "claim: true", crash)

	n.waitForFileProblem(health.RolledBack, "plain.yaml", "keeps exiting", "absent-file")
	n.waitForApp("plain", "Command:[]")
	n.waitForFileProblem(health.RolledBack, "unprobed.yaml", "keeps exiting")
	n.waitForFileProblem(health.RolloutFailed, "hook.yaml", "the hook migrate may have changed data")
	n.waitForFileProblem(health.RolloutFailed, "data.yaml", "may have changed the data", `"holdfast rollback data"`, "absent-file")

	// A correction that does not help is watched too, and the way back still leads to the first version.
	write("data", "claim: true", "command: [/absent-again]")
	n.waitForFileProblem(health.RolloutFailed, "data.yaml", "may have changed the data", "/absent-again")

	n.stopAgent()
	n.up()
	n.waitForFileProblem(health.RolledBack, "plain.yaml")
	n.waitForFileProblem(health.RolloutFailed, "data.yaml")
	n.awaitOutput("kubectl get statefulset data -o yaml", "/absent-again")
	n.holdfast("rollback", "data.yaml")
	n.waitForFileProblem(health.RolledBack, "data.yaml")
	n.waitForApp("data", "Command:[]")

	// A correction removes the failed revision's command, and the first version does not run in between.
	write("hook", "version: second")
	n.waitForApp("hook", "Command:[]", "Value:second")
	if history := n.holdfast("helm", "history", "hook"); strings.Contains(history, "Rollback to 1") {
		t.Errorf("the release has returned to its first revision:\n%s", history)
	}
	write("plain")
	write("unprobed", "unprobed: true")
	write("data", "claim: true")
	n.eventually("no problem is left", n.hasErrors())
}

func testResumeAppliesChart(_ *testing.T, n *node) {
	for name, serverSide := range map[string]string{"client": `serverSide: "false"`, "server": `serverSide: "true"`} {
		n.write(name+".yaml", n.inlineChart(name, configMap(name, "k: chart"), serverSide))
		n.awaitState(name, "Good", "")
		n.holdfast("pause", name)
		n.kubectl("patch", "configmap", name, "-p", `{"data": {"k": "repair"}}`)
		n.holdfast("resume", name)
		n.awaitOutput("kubectl get -o yaml configmap "+name, "k: chart")
		n.awaitState(name, "Good", "")
	}
}
