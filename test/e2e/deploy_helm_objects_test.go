//go:build full

package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func hookJob(name, annotations, args, container, pod string) string {
	return annotated(demoWorkload("Job", name, "backoffLimit: 0", demoImage, args, container, "restartPolicy: Never, "+pod), annotations)
}

// TestReleaseOwnsItsObjects moves objects between files and releases, and deletes them behind Helm's back.
func TestReleaseOwnsItsObjects(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	const password = "---\n{apiVersion: v1, kind: Secret, metadata: {name: %s, annotations: {%s}}, stringData: {password: '{{ randAlpha 16 }}'}}\n"
	shop := server("shop", "", "") + configMap("shop", "k: v")
	db := server("db", mountsData, mountsClaim("db")) + claimOf("db", "1Mi") + fmt.Sprintf(password, "db-root", "helm.sh/hook: pre-install") +
		fmt.Sprintf(password, "db", "") + hookJob("db-setup", "helm.sh/hook: post-install", "echo", "", "")
	slow := strings.Replace(configMap("slow", "k: v"), "metadata: {", "metadata: {finalizers: [example.com/cleanup], ", 1)
	cleans := configMap("cleans", "k: v") + hookJob("cleanup", "helm.sh/hook: pre-delete", "echo", "", "")
	secret := func(name string) string { return n.kubectl("get", "secret", name, "-o", "jsonpath={.data.password}") }

	n.write("shop.yaml", shop)
	charts := map[string]string{"db": n.inlineChart("db", db), "slow": n.inlineChart("slow", slow), "cleans": n.inlineChart("cleans", cleans)}
	writeCharts := func() {
		for name, chart := range charts {
			n.write(name+".yaml", chart)
		}
	}
	writeCharts()
	n.waitForApp("shop")
	n.waitForApp("db")
	for release := range charts {
		n.awaitRelease(release, "deployed")
	}
	root, user, claim := secret("db-root"), secret("db"), n.uidOf("pvc/db")

	n.subtest("a chart takes over from plain manifests, and gives back", func(t *testing.T) {
		before := n.uidOf("deployment/shop")
		n.write("shop-chart.yaml", n.inlineChart("shop", shop, "takeOwnership: true"))
		n.awaitRelease("shop", "deployed")
		n.remove("shop.yaml")
		n.awaitOutput("kubectl get deployments,configmaps -l !holdfast.dev/manifest -o name", "apps/shop", "configmap/shop")
		n.prints("v", "get", "configmap", "shop", "-o", "jsonpath={.data.k}")

		n.write("shop.yaml", shop)
		n.awaitOutput("kubectl get deployments,configmaps -l holdfast.dev/manifest -o name", "apps/shop", "configmap/shop")
		n.remove("shop-chart.yaml")
		n.awaitRelease("shop", "uninstalled")
		if got := n.uidOf("deployment/shop"); got != before {
			t.Errorf("the Deployment was replaced: got %s, want %s", got, before)
		}
		n.remove("shop.yaml")
		n.awaitAbsent("deployment/shop")
	})
	n.subtest("a deleted object returns", func(*testing.T) {
		n.kubectl("delete", "deployment", "db", "--cascade=foreground")
		n.waitForApp("db")
	})
	n.subtest("a file that returns is no new installation", func(t *testing.T) {
		for name := range charts {
			n.remove(name + ".yaml")
		}
		n.awaitRelease("db", "uninstalled")
		n.awaitRelease("slow", "uninstalled")
		n.awaitAbsent("job/db-setup")
		n.awaitOutput("status", "delete hooks cannot be undone")
		n.stopAgent()
		n.up()
		writeCharts()

		n.waitForFileProblem(health.HelmReleaseFailed, "slow.yaml", "ConfigMap default/slow is being deleted")
		n.kubectl("patch", "configmap", "slow", "--type=merge", "-p", `{"metadata":{"finalizers":null}}`)
		n.awaitRelease("slow", "deployed")
		n.prints("v", "get", "configmap", "slow", "-o", "jsonpath={.data.k}{.metadata.deletionTimestamp}")
		n.waitForApp("db")
		n.prints("", "get", "jobs", "-o", "name")
		if secret("db-root") != root || secret("db") != user {
			t.Error("a password has changed")
		}
	})
	n.subtest("a renamed release has the data and its password", func(t *testing.T) {
		n.write("db.yaml", n.inlineChart("renamed", db))
		n.awaitRelease("renamed", "deployed")
		n.waitForApp("db")
		if secret("db-root") != root || n.uidOf("pvc/db") != claim {
			t.Error("the password or the claim has changed")
		}
	})
	n.subtest("a deleted claim is reported", func(*testing.T) {
		n.demo("deployment/db", "write", "/data/note", "precious") // An empty volume does not go to the trash.
		n.kubectl("scale", "deployment", "db", "--replicas=0")
		n.kubectl("delete", "pvc", "db")
		n.waitForFileProblem(health.HelmObjectMissing, "db.yaml", "PersistentVolumeClaim default/db", "backup")
		n.awaitOutput("disks", "trash")
		n.followRemedy(health.HelmObjectMissing, "")
		n.write("db.yaml", annotated(n.inlineChart("renamed", db), "holdfast.dev/retry: again"))
		n.awaitEnd(health.HelmObjectMissing, "")
	})
}

// TestChartHooks interrupts hooks, and has pods wait for them.
func TestChartHooks(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	shared := "volumes: [{name: data, hostPath: {path: " + dir + "}}]"
	late := func(schema string) string {
		probe := "readinessProbe: {periodSeconds: 1, timeoutSeconds: 5, exec: {command: [/demo, cat, /data/" + schema + "]}}, "
		return n.inlineChart("late", server("late", probe+mountsData, shared)+
			hookJob("migrate", "helm.sh/hook: 'post-install,post-upgrade'", "write, /data/"+schema+", done", mountsData, shared))
	}
	slow := func(version string) string {
		return n.inlineChart("slow", configMap("slow", "version: "+version)+
			hookJob("slow", "helm.sh/hook: pre-upgrade, helm.sh/hook-delete-policy: hook-succeeded", "sleep, '15'", "", ""))
	}
	n.write("late.yaml", late("one"))
	n.write("slow.yaml", slow("one"))
	n.write("fails.yaml", n.inlineChart("fails", hookJob("fails", "helm.sh/hook: pre-install, helm.sh/hook-delete-policy: hook-failed", "cat, /absent-file", "", ""), "backOffLimit: 0"))
	n.waitForApp("late")
	n.awaitRelease("late", "deployed")
	n.awaitRelease("slow", "deployed")
	n.waitForFileProblem(health.HelmReleaseFailed, "fails.yaml", "the hook Job default/fails", "exited with code 1", "absent-file")
	n.remove("fails.yaml")

	n.write("late.yaml", late("two"))
	n.waitForApp("late", "/data/two")

	n.write("slow.yaml", slow("two"))
	n.awaitOutput("kubectl get pods -l app=slow", "Running")
	first := strings.TrimSpace(n.kubectl("get", "pods", "-l", "app=slow", "-o", "jsonpath={.items[0].metadata.name}"))
	kill(t, n.report().PID)
	n.up()
	n.awaitOutput("kubectl get configmap slow -o yaml", "version: two")
	n.awaitAbsent("job/slow")
	if killed := n.kubectl("get", "events", "--field-selector=reason=Killing,involvedObject.name="+first, "-o", "name"); strings.Contains(killed, "event/") {
		t.Errorf("the interrupted hook was killed: %s", killed)
	}
	n.eventually("no problem is left", n.hasErrors())
}

// TestSlowChartsHoldNoOthers has hooks that never end, also in a release that is being removed.
func TestSlowChartsHoldNoOthers(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	names := []string{"one", "two", "three"}
	for _, name := range names {
		n.write(name+".yaml", n.inlineChart(name, hookJob(name, "helm.sh/hook: post-install", "sleep, '3600'", "", ""), "timeout: 1h"))
	}
	for _, name := range names {
		n.awaitOutput("kubectl get pods -l app="+name, "Running")
	}
	n.write("quick.yaml", n.inlineChart("quick", configMap("quick", "k: v")))
	n.awaitRelease("quick", "deployed")

	n.remove("one.yaml")
	n.write("other.yaml", n.namedChart("other", "other", configMap("other", "k: v")))
	n.write("renamed.yaml", n.inlineChart("renamed", configMap("renamed", "k: v")))
	n.awaitRelease("other", "deployed")
	n.waitForFileProblem(health.HelmReleaseBusy, "renamed.yaml", "waits for the removal of release default/one")
	n.kubectl("delete", "job", "one")
	n.awaitRelease("renamed", "deployed")
}

// TestReleaseChanges resumes, upgrades, rolls back and removes releases. Each subtest has releases of its own.
func TestReleaseChanges(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	n.subtest("resume", func(t *testing.T) { testResumeAppliesChart(t, n) })
	n.subtest("server-side apply", func(t *testing.T) { testServerSideRelease(t, n) })
	n.subtest("the rollback of a takeover", func(t *testing.T) { testRollbackOfTakeover(t, n) })
	n.subtest("a failed release returns", func(t *testing.T) { testFailedReleaseReturns(t, n) })
}

// testFailedReleaseReturns removes the files of releases whose upgrades have failed, and puts them back.
func testFailedReleaseReturns(t *testing.T, n *node) {
	hooks := map[string]string{"setup": "post-install", "cleanup": "pre-delete"}
	write := func(version, migration string) {
		for name, event := range hooks {
			n.write(name+".yaml", n.inlineChart(name, configMap(name, "version: "+version)+
				hookJob(name, "helm.sh/hook: "+event, "echo", "", "")+
				hookJob(name+"-migrate", "helm.sh/hook: post-upgrade", migration, "", "")))
		}
	}
	write("one", "echo")
	for name := range hooks {
		n.awaitRelease(name, "deployed")
	}
	objects := func() string { return n.uidOf("job/setup") + n.uidOf("configmap/setup") + n.uidOf("configmap/cleanup") }
	before := objects()

	write("two", "cat, /absent-file")
	for name := range hooks {
		n.waitForFileProblem(health.RolloutFailed, name+".yaml")
		n.remove(name + ".yaml")
	}
	n.awaitOutput("status", "delete hooks cannot be undone", "would repeat its install hooks")
	write("three", "echo")
	for name := range hooks {
		n.awaitOutput("kubectl get -o yaml configmap "+name, "version: three")
	}
	if got := objects(); got != before {
		t.Errorf("a release was installed again: got the UIDs %s, want %s", got, before)
	}
}

// testServerSideRelease upgrades a release after the node has created its objects again.
func testServerSideRelease(t *testing.T, n *node) {
	chart := func(data string, port int) string {
		service := fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: shop}, spec: {type: NodePort, ports: [{port: %d}]}}\n", port)
		return n.inlineChart("shop", configMap("shop", data)+service, `serverSide: "true"`)
	}
	addresses := func() string {
		return n.kubectl("get", "service", "shop", "-o", "jsonpath={.spec.clusterIP}:{.spec.ports[0].nodePort}")
	}
	n.write("shop.yaml", chart("k: one, old: v", 80))
	n.awaitRelease("shop", "deployed")
	n.kubectl("delete", "configmap/shop", "service/shop")
	n.awaitOutput("kubectl get configmap/shop service/shop -o name", "configmap/shop", "service/shop")
	n.write("shop.yaml", chart("k: two", 81))
	n.awaitOutput("helm status shop", "REVISION: 2", "STATUS: deployed")
	n.prints(`{"k":"two"}`, "get", "configmap", "shop", "-o", "jsonpath={.data}")

	before := addresses()
	n.remove("shop.yaml")
	n.awaitRelease("shop", "uninstalled")
	n.write("shop.yaml", chart("k: three", 81))
	n.awaitOutput("helm status shop", "REVISION: 4", "STATUS: deployed")
	if got := addresses(); got != before {
		t.Errorf("the Service has returned with the addresses %s, want %s", got, before)
	}
}

// TestChartWaits has charts wait for a webhook and for a valid HelmChartConfig.
func TestChartWaits(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	const webhook = `{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: operator}, webhooks: [{
  name: operator.example.com, clientConfig: {service: {namespace: default, name: operator}}, sideEffects: None, admissionReviewVersions: [v1],
  objectSelector: {matchLabels: {checked: "yes"}}, rules: [{operations: [CREATE, UPDATE], apiGroups: [""], apiVersions: [v1], resources: [configmaps]}]}]}`
	checked := func(name, value string) string {
		return strings.Replace(configMap(name, "k: "+value), "metadata: {", "metadata: {labels: {checked: 'yes'}, ", 1)
	}
	const config = "{apiVersion: helm.cattle.io/v1, kind: HelmChartConfig, metadata: {name: %s}, spec: {%s: 'k: configured'}"
	configured := func(name string) string {
		return n.inlineChart(name, configMap(name, `k: {{ .Values.k | default "none" }} `))
	}

	n.write("changed.yaml", n.inlineChart("changed", checked("changed", "one")))
	n.write("added.yaml", n.inlineChart("added", configMap("other", "k: v")))
	n.awaitRelease("changed", "deployed")
	n.awaitRelease("added", "deployed")
	n.write("webhook.yaml", webhook)
	n.awaitOutput("kubectl label configmap changed a=b --dry-run=server", "failed calling webhook")
	n.write("new.yaml", n.inlineChart("new", checked("new", "one")))
	n.write("changed.yaml", n.inlineChart("changed", checked("changed", "two")))
	n.write("added.yaml", n.inlineChart("added", checked("added", "one")))
	n.write("field.yaml", configured("field")+"---\n"+fmt.Sprintf(config, "field", "valueContent")+"}")
	n.write("syntax-config.yaml", fmt.Sprintf(config, "syntax", "valuesContent"))
	n.waitForFileProblem(health.ManifestInvalid, "syntax-config.yaml")
	n.write("syntax.yaml", configured("syntax"))

	n.waitForFileProblem(health.HelmReleaseFailed, "new.yaml", "failed calling webhook", "retrying")
	n.waitForFileProblem(health.ManifestNotApplied, "added.yaml", "failed calling webhook")
	n.waitForFileProblem(health.ManifestNotApplied, "changed.yaml", "failed calling webhook")
	n.waitForFileProblem(health.ManifestNotApplied, "field.yaml", "field.yaml is invalid")
	n.waitForFileProblem(health.ManifestNotApplied, "syntax.yaml", "syntax-config.yaml is invalid")
	n.awaitAbsent("configmap/field")
	n.awaitAbsent("configmap/syntax")

	n.remove("webhook.yaml")
	n.write("field.yaml", configured("field")+"---\n"+fmt.Sprintf(config, "field", "valuesContent")+"}")
	n.write("syntax-config.yaml", fmt.Sprintf(config, "syntax", "valuesContent")+"}")
	for name, want := range map[string]string{"new": "one", "added": "one", "changed": "two", "field": "configured", "syntax": "configured"} {
		n.awaitOutput("kubectl get -o yaml configmap "+name, "k: "+want)
	}
	n.eventually("no problem is left", n.hasErrors())
}

// TestChartsAndFilesAreCheckedTogether makes bad edits that span a release and a file, or concern claims.
func TestChartsAndFilesAreCheckedTogether(t *testing.T) {
	t.Parallel()
	const broken = "command: [/absent], "
	n := newIsolatedHost(t).startNode(t)
	uses := func(name, key string) string {
		return fmt.Sprintf("env: [{name: V, valueFrom: {configMapKeyRef: {name: %s, key: %s}}}]", name, key)
	}
	data := func(replicas, size, container string) string {
		spec := claimedData + ", persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}, replicas: " + replicas
		return n.inlineChart("data", demoWorkload("StatefulSet", "store", spec, demoImage, "serve", mountsData, "")+
			claimOf("files", size)+server("files", mountsData, mountsClaim("files"))+server("data", container, ""))
	}
	edits := []struct {
		file, good, bad string
		code            health.Code // none if the edit stays, or the file is not edited
	}{
		{"typo-config", configMap("typo", "k: v"), configMap("typo", "x: v"), health.ManifestNotApplied},
		{"typo", n.inlineChart("typo", server("typo", uses("typo", "k"), "")), "", ""},
		{"owner", n.inlineChart("owner", configMap("owner", "k: v")), n.inlineChart("owner", configMap("owner", "x: v")), health.ManifestNotApplied},
		{"user", server("user", uses("owner", "k"), ""), "", ""},
		{"pair-config", configMap("pair", "old: v"), configMap("pair", "new: v"), ""},
		{"pair", n.inlineChart("pair", server("pair", uses("pair", "old"), "")), n.inlineChart("pair", server("pair", broken+uses("pair", "new"), "")), health.RolledBack},
		{"faulty", configMap("shared", "old: v") + server("faulty", "", ""), configMap("shared", "old: v, new: v") + server("faulty", broken, ""), health.RolledBack},
		{"healthy", n.inlineChart("healthy", server("healthy", uses("shared", "old"), "")), n.inlineChart("healthy", server("healthy", uses("shared", "new"), "")), ""},
		{"data", data("1", "1Mi", ""), data("2", "2Mi", broken), health.RolloutFailed},
	}
	apps := []string{"typo", "user", "pair", "faulty", "healthy", "store", "files", "data"}
	for _, edit := range edits {
		n.write(edit.file+".yaml", edit.good)
	}
	for _, app := range apps {
		n.waitForApp(app)
	}
	for _, edit := range edits {
		if edit.bad != "" {
			n.write(edit.file+".yaml", edit.bad)
		}
	}
	for _, edit := range edits {
		if edit.code != "" {
			n.waitForFileProblem(edit.code, edit.file+".yaml")
		}
	}
	n.holdfast("rollback", "data.yaml")
	n.waitForFileProblem(health.RolledBack, "data.yaml")
	n.awaitOutput("kubectl get statefulset store", "1/1")
	for _, app := range apps {
		n.waitForApp(app, "Command:[]")
	}
	n.prints("v", "get", "configmap", "shared", "-o", "jsonpath={.data.new}")
	n.prints("Bound", "get", "pvc", "data-store-1", "-o", "jsonpath={.status.phase}{.metadata.ownerReferences}{.metadata.deletionTimestamp}")

	// The claim stays larger than the chart says, which prevents no later upgrade.
	n.write("data.yaml", data("1", "1Mi", "env: [{name: V, value: later}]"))
	n.waitForApp("data", "Value:later")
	n.prints("2Mi", "get", "pvc", "files", "-o", "jsonpath={.spec.resources.requests.storage}")
}

// testRollbackOfTakeover rolls back an upgrade that has taken objects over from two other releases, of which one still lists its object.
func testRollbackOfTakeover(t *testing.T, n *node) {
	n.write("from.yaml", n.inlineChart("from", configMap("moved", "k: from")))
	n.write("lists.yaml", n.inlineChart("lists", configMap("listed", "k: from")))
	n.write("to.yaml", n.inlineChart("to", configMap("to", "k: v")))
	n.awaitRelease("from", "deployed")
	n.awaitRelease("lists", "deployed")
	n.awaitRelease("to", "deployed")
	moved := n.uidOf("configmap/moved")

	objects := configMap("to", "k: v") + configMap("moved", "k: to") + configMap("listed", "k: to") + configMap("added", "k: to")
	n.write("to.yaml", n.inlineChart("to", objects+hookJob("migrate", "helm.sh/hook: post-upgrade", "cat, /absent-file", "", ""), "takeOwnership: true"))
	n.waitForFileProblem(health.RolloutFailed, "to.yaml")
	n.write("from.yaml", n.inlineChart("from", configMap("other", "k: v")))
	n.awaitOutput("helm status from", "REVISION: 2", "STATUS: deployed")

	n.holdfast("rollback", "to.yaml")
	n.waitForFileProblem(health.RolledBack, "to.yaml")
	n.awaitAbsent("configmap/added")
	n.awaitOutput("kubectl get -o yaml configmap listed", "k: from")
	if got := n.uidOf("configmap/moved"); got != moved {
		t.Errorf("the object that was taken over has the UID %s, want %s", got, moved)
	}
}

// TestUninstallKeepsGeneratedSecrets reinstalls a node whose chart has generated a key for its data.
func TestUninstallKeepsGeneratedSecrets(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	const secret = `---
apiVersion: v1
kind: Secret
metadata: {name: db}
data:
  key: {{ dig "data" "key" (randAlphaNum 24 | b64enc) (lookup "v1" "Secret" .Release.Namespace "db") }}
`
	workload := demoWorkload("Deployment", "db", "", demoImage, "serve", mountsData, mountsClaim("db"))
	n.write("db.yaml", n.inlineChart("db", workload+claimOf("db", "4Mi")+secret))
	n.waitForApp("db")
	n.demo("deployment/db", "write", "/data/note", "precious")
	key := n.kubectl("get", "secret", "db", "-o", "jsonpath={.data.key}")

	n.holdfast("uninstall", "--yes")
	n.up()
	n.awaitNote("default", "db")
	n.prints(key, "get", "secret", "db", "-o", "jsonpath={.data.key}")
}
