//go:build full

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// statefulApp has a claim without a strategy, and a ConfigMap without an annotation, so that defaults apply.
// No pod uses its second ConfigMap.
func statefulApp(name string) string {
	return demoWorkload("Deployment", name, "", demoImage, "serve",
		"env: [{name: V, value: old}], envFrom: [{configMapRef: {name: "+name+"}}], volumeMounts: [{name: d, mountPath: /d}]",
		"volumes: [{name: d, persistentVolumeClaim: {claimName: "+name+"}}]") + fmt.Sprintf(`---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %[1]s}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: %[1]s}, data: {SETTING: old}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: %[1]s-unused}, data: {UNUSED: old}}
`, name)
}

// A stateNode has applications in pairs, a file and a chart, whose names begin with that of the pair.
type stateNode struct {
	*node
	released string // the binary of the last release
}

// pairStates returns the state in which each pair meets the upgrade.
func pairStates() map[string]string {
	return map[string]string{
		"good": "Good", "checking": "Checking", "held": "Held", "trial": "OnTrial", "failed": "Failed",
		"returning": "RollingBack", "back": "RolledBack", "stopped": "Stopped", "paused": "Paused",
	}
}

func namesOfPair(pair string) []string { return []string{pair + "-file", pair + "-chart"} }

// writePair writes statefulApp with replacements, which are pairs of old and new text.
func (n stateNode) writePair(pair string, replacements ...string) {
	n.t.Helper()
	edit := strings.NewReplacer(replacements...)
	n.write(pair+"-file.yaml", edit.Replace(statefulApp(pair+"-file")))
	template := edit.Replace(statefulApp(pair + "-chart"))
	if pair == "returning" {
		hook := demoWorkload("Job", "hook", "", demoImage, "echo", "", "restartPolicy: Never, nodeSelector: {rollbacks: allowed}")
		template += annotated(hook, "helm.sh/hook: pre-rollback")
	}
	n.write(pair+"-chart.yaml", n.inlineChart(pair+"-chart", template))
}

// runForPair runs a script for each application of a pair, whose name is in $app.
func (n stateNode) runForPair(pair, script string) {
	n.t.Helper()
	for _, name := range namesOfPair(pair) {
		n.mustShell("app=" + name + "\n" + script)
	}
}

// awaitPairs waits until each pair is in its state.
func (n stateNode) awaitPairs(states map[string]string) {
	n.t.Helper()
	client := control.NewClient(n.openInstance().ControlSocket())
	n.eventually("the applications are in their states", func() error {
		report, err := client.Report(n.t.Context())
		if err != nil {
			return err
		}
		apps := map[string]control.Application{}
		for _, app := range report.Applications {
			apps[app.Name] = app
		}
		for pair, want := range states {
			for _, name := range namesOfPair(pair) {
				app := apps[name]
				// containerd gives up on the silent registry after a while, and a slow test may miss the check.
				timedOut := want == "Checking" && app.State == "Held" && strings.Contains(app.Message, "timeout")
				if app.State != want && !timedOut {
					return fmt.Errorf("%s is %s (%s), want %s", name, app.State, app.Message, want)
				}
			}
		}
		return nil
	})
}

// runningContainers returns the running containers by the name of their pod.
func (n stateNode) runningContainers() map[string]string {
	n.t.Helper()
	pods, err := n.podsOf("default", "")
	if err != nil {
		n.t.Fatal(err)
	}
	running := map[string]string{}
	for _, pod := range pods {
		if s := pod.Status.ContainerStatuses; pod.DeletionTimestamp == nil && len(s) > 0 && s[0].State.Running != nil {
			running[pod.Name] = containers(&pod)
		}
	}
	return running
}

// blockRollbacks holds the pair "returning" in RollingBack. The file waits for the deletion of an object, and the
// chart for its hook, which no node matches.
func (n stateNode) blockRollbacks() {
	n.t.Helper()
	uid := n.kubectl("get", "configmap/returning-file-unused", "-o", "jsonpath={.metadata.uid}")
	n.kubectlIn(`---
{apiVersion: v1, kind: ConfigMap, metadata: {name: dependent, finalizers: [example.test/hold], ownerReferences: [
  {apiVersion: v1, kind: ConfigMap, name: returning-file-unused, uid: `+uid+`, blockOwnerDeletion: true}]}}`, "create", "-f", "-")
	n.kubectl("delete", "configmap/returning-file-unused", "--cascade=foreground", "--wait=false")
}

func (n stateNode) unblockRollbacks() {
	n.t.Helper()
	n.kubectl("patch", "configmap/dependent", "-p", `{"metadata": {"finalizers": null}}`)
	n.kubectl("label", "node", n.name, "rollbacks=allowed")
}

// enterStates brings about pairStates with the last release. silentRegistry never responds.
func (n stateNode) enterStates(silentRegistry string) {
	n.t.Helper()
	for pair := range pairStates() {
		n.writePair(pair)
	}
	n.mustShell(n.released + " wait")

	// In these rollouts the old pod still serves, beside a new pod that is not ready.
	const (
		env      = "env: ["
		unready  = "readinessProbe: {exec: {command: [/demo, cat, /d/ready]}, periodSeconds: 5}, " + env
		metadata = "kind: Deployment, metadata: {"
	)
	deadline := func(d string) string { return metadata + "annotations: {holdfast.dev/progress-deadline: " + d + "}, " }
	n.writePair("trial", env, unready, metadata, deadline("1h"))
	n.writePair("failed", env, unready, metadata, deadline("30s"))
	n.writePair("back", env, "command: [/absent], "+env, "UNUSED: old", "UNUSED: new") // more than a workload, so it is not retried
	n.writePair("good", "SETTING: old", "SETTING: new")                                // its pods retain the old value
	n.writePair("held", demoImage, "holdfast.local/absent:1")
	n.writePair("returning", "UNUSED: old", "UNUSED: new")
	n.runForPair("stopped", n.released+" stop $app")
	n.runForPair("paused", n.released+" pause $app")
	n.awaitPairs(map[string]string{"back": "RolledBack", "failed": "Failed"})

	n.runForPair("returning", n.released+" wait $app")
	n.blockRollbacks()
	n.runForPair("returning", n.released+" rollback $app")
	n.writePair("checking", demoImage, silentRegistry+"/demo:2")
	n.awaitPairs(pairStates())
}

// TestUpgradeInEveryState upgrades a node that has a file and a chart in each state of an application, puts the
// last release back, and upgrades again. No state changes and no container restarts, and each state can be left.
func TestUpgradeInEveryState(t *testing.T) {
	t.Parallel()
	released := releasedBinary(t)
	host := newIsolatedHost(t)
	n := stateNode{host.newNode(t), released}
	startReleased := func() { n.mustShell(released + " up --detach --node-name edge-1 " + strings.Join(n.flags, " ")) }
	startReleased()
	in := n.openInstance()
	n.instances[in.ID] = in

	silent, err := testenv.ListenIn(t.Context(), string(host.host))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	n.enterStates(silent.Addr().String())
	before := n.runningContainers()

	states := pairStates()
	for i, start := range []func(){func() { n.up() }, startReleased, func() { n.up() }} {
		n.stopAgent()
		start()
		n.awaitPairs(states)
		if i == 0 { // the node waits for no more than five minutes
			n.unblockRollbacks()
			states["returning"] = "RolledBack"
			n.awaitPairs(states)
		}

		// By the time that it has started new applications, the agent has also applied the others.
		later := fmt.Sprint("later", i)
		n.writePair(later)
		for _, name := range namesOfPair(later) {
			ids := n.waitForApp(name)
			before[n.podsOfApp(name)[0].Name] = ids
		}
		if diff := cmp.Diff(before, n.runningContainers()); diff != "" {
			t.Fatalf("containers after start %d (-want +got):\n%s", i, diff)
		}
	}

	for _, pair := range []string{"checking", "held", "back"} {
		n.writePair(pair)
	}
	n.runForPair("trial", "holdfast kubectl exec deployment/$app -- /demo write /d/ready yes")
	n.runForPair("failed", "holdfast rollback $app")
	n.runForPair("stopped", "holdfast start $app")
	n.runForPair("paused", "holdfast resume $app")
	for pair := range pairStates() {
		want := "Good"
		if pair == "failed" || pair == "returning" {
			want = "RolledBack"
		}
		n.awaitPairs(map[string]string{pair: want})
		for _, name := range namesOfPair(pair) {
			ids := n.waitForApp(name)
			// The owner's rollback is a rollout, which now stops every pod of the claim first.
			mayRestart := pair == "stopped" || pair == "failed"
			if !mayRestart && ids != before[n.podsOfApp(name)[0].Name] {
				t.Errorf("%s has restarted on its way to the state %s", name, want)
			}
		}
	}
}
