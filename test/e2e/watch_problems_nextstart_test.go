//go:build full

package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/fakes/logind"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// waitForPredictions waits until the node's warnings about running pods are exactly those that begin
// with want, which has the form "CODE OBJECT: MESSAGE".
func waitForPredictions(n *node, want ...string) {
	n.t.Helper()
	n.eventually("warnings", func() error {
		report := n.report()
		var got []string
		for _, p := range report.Warnings {
			if p.Code == health.WouldNotRestart || p.Code == health.ConfigOutdated {
				got = append(got, fmt.Sprint(p.Code, " ", p.Summary()))
			}
		}
		if !report.Ready || !slices.EqualFunc(got, want, strings.HasPrefix) {
			return fmt.Errorf("want %q, got %v and the errors %v", want, report.Warnings, report.Problems)
		}
		return nil
	})
}

// TestNextStart removes, from under running pods, each kind of thing that their next start needs.
func TestNextStart(t *testing.T) {
	t.Parallel()
	const image = "example.test/app:1"
	hostDir := t.TempDir()
	program := filepath.Join(t.TempDir(), "runc")
	install := func() {
		if err := os.Symlink(mustAbs(filepath.Join(testenv.RuntimeDir(t), "runc")), program); err != nil {
			t.Fatal(err)
		}
	}
	install()
	n := newNode(t)
	n.flags = configFlags(t, "runtimeHandlers: [{name: other, binary: "+program+"}]")
	n.up()
	if out, err := n.run(string(demoArchive(t, image, "example.test/app:alias")), holdfastBin, "--root-dir", n.root, "image", "load"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	nodeName := n.report().Node
	n.kubectl("label", "node", nodeName, "zone=a")

	const needs = `---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {greeting: hello}}
---
{apiVersion: v1, kind: Secret, metadata: {name: fixed}, immutable: true, stringData: {password: hunter2}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: files}, data: {file: text}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}}
---
{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: other}, handler: other}
`
	n.kubectlIn(needs+
		demoWorkload("Deployment", "account", "", demoImage, "serve", "", "serviceAccountName: robot")+
		demoWorkload("Deployment", "handler", "", demoImage, "serve", "", "runtimeClassName: other")+
		demoWorkload("Deployment", "host", "", demoImage, "serve", "volumeMounts: [{name: v, mountPath: /v}]", "volumes: [{name: v, hostPath: {path: "+hostDir+", type: Directory}}]")+
		demoWorkload("Deployment", "image", "", image, "serve", "", "")+
		demoWorkload("Deployment", "key", "", demoImage, "serve", "env: [{name: G, valueFrom: {configMapKeyRef: {name: settings, key: greeting}}}]", "")+
		demoWorkload("Deployment", "label", "", demoImage, "serve", "", "nodeSelector: {zone: a}")+
		demoWorkload("Deployment", "secret", "", demoImage, "serve", "envFrom: [{secretRef: {name: fixed}}]", "")+
		demoWorkload("Deployment", "volume", "", demoImage, "serve", "volumeMounts: [{name: v, mountPath: /v}]", "volumes: [{name: v, configMap: {name: files}}]"),
		"apply", "-f", "-")
	for _, name := range []string{"account", "handler", "host", "image", "key", "label", "secret", "volume"} {
		n.waitForRollouts("deployment/" + name)
	}
	waitForPredictions(n)

	if out, err := n.try("image", "rm", image); err == nil || !strings.Contains(out, "uses it") {
		t.Errorf("removing the tag that a running pod names: %v, %s", err, out)
	}
	if out, err := n.try("image", "rm", "--force", image); err != nil || !strings.Contains(out, "will not start until you load it again") {
		t.Errorf("removing it by force: %v, %s", err, out)
	}
	n.kubectl("patch", "configmap", "settings", "-p", `{"data": {"greeting": null, "greting": "hello"}}`)
	n.kubectl("delete", "secret/fixed", "serviceaccount/robot", "configmap/files")
	n.kubectl("label", "node", nodeName, "zone-")
	if err := errors.Join(os.Remove(hostDir), os.Remove(program)); err != nil {
		t.Fatal(err)
	}
	const prefix = "WouldNotRestart Deployment default/"
	waitForPredictions(n,
		prefix+"account: ServiceAccount robot does not exist",
		prefix+"handler: "+program+", the program of the runtime handler other, is missing",
		prefix+"host: the hostPath "+hostDir,
		prefix+"image: the image "+image+" is no longer on the node",
		prefix+"key: ConfigMap settings has no key greeting",
		prefix+"label: the node does not admit the pod",
		prefix+"secret: Secret fixed does not exist",
		prefix+"volume: ConfigMap files does not exist",
	)

	install()
	if err := os.Mkdir(hostDir, 0o755); err != nil {
		t.Fatal(err)
	}
	n.dropImage("app.tar", demoArchive(t, image))
	n.kubectlIn(needs, "apply", "-f", "-")
	n.kubectl("label", "node", nodeName, "zone=a")
	waitForPredictions(n)
}

// TestNextStartOfReplacements tightens a namespace's policy on a node whose reboot replaces the pods.
func TestNextStartOfReplacements(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.env = []string{"DBUS_SYSTEM_BUS_ADDRESS=" + logind.Start(t).Address()}
	n.flags = configFlags(t, "kubelet: {shutdownGracePeriod: 5s}")
	n.up()
	claim := "volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]"
	n.kubectlIn(demoWorkload("StatefulSet", "db", claim, demoImage, "serve", "volumeMounts: [{name: data, mountPath: /d}]", ""), "apply", "-f", "-")
	n.running("db-0")
	waitForPredictions(n)

	n.kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
	waitForPredictions(n, "WouldNotRestart StatefulSet default/db: the pod runs, but the API would reject its replacement")
	n.waitForStatus("violates PodSecurity")

	n.kubectl("create", "quota", "full", "--hard=pods=1")
	n.kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce-")
	waitForPredictions(n)
}

// TestConfigOutdated changes values that running containers have read, also while no agent runs.
func TestConfigOutdated(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t, "restartOnChange: false")
	config := func(password, file, unused string) {
		n.write("config.yaml", fmt.Sprintf(`---
{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: %s, unused: %s}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: files}, data: {file: %s}}
`, password, unused, file))
	}
	config("hunter2", "one", "a")
	const volume = "volumes: [{name: v, configMap: {name: files}}]"
	n.write("apps.yaml",
		demoWorkload("Deployment", "env", "", demoImage, "serve", "env: [{name: P, valueFrom: {secretKeyRef: {name: login, key: password}}}]", "")+
			demoWorkload("Deployment", "subpath", "", demoImage, "serve", "volumeMounts: [{name: v, mountPath: /file, subPath: file}]", volume)+
			annotated(demoWorkload("Deployment", "volume", "", demoImage, "serve", "volumeMounts: [{name: v, mountPath: /v}]", volume), `holdfast.dev/restart-on-change: "false"`))
	n.waitForRollouts("deployment/env", "deployment/subpath", "deployment/volume")
	waitForPredictions(n)

	const (
		ofEnv     = "ConfigOutdated Deployment default/env: the pod still runs with earlier values of Secret login"
		ofSubPath = "ConfigOutdated Deployment default/subpath: the pod still runs with earlier values of ConfigMap files"
	)
	config("hunter2", "two", "b")
	waitForPredictions(n, ofSubPath)

	kill(t, n.report().PID)
	config("hunter3", "two", "b")
	n.up()
	waitForPredictions(n, ofEnv, ofSubPath)
	if out := n.holdfast("status", "-o", "json"); strings.Contains(out, "hunter") {
		t.Errorf("the status shows a secret: %s", out)
	}

	// Both remedies end the warning, and so does undoing the change.
	n.holdfast("restart", n.kubectl("get", "pod", "-l", "app=subpath", "-o", "jsonpath={.items[0].metadata.name}"))
	waitForPredictions(n, ofEnv)
	if got := n.kubectl("exec", "deployment/subpath", "--", "/demo", "cat", "/file"); !strings.Contains(got, "two") {
		t.Errorf("after the restart, the file contains %q", got)
	}
	n.kubectl("rollout", "restart", "deployment", "env")
	n.waitForRollouts("deployment/env")
	waitForPredictions(n)
	config("hunter4", "two", "b")
	waitForPredictions(n, ofEnv)
	config("hunter3", "two", "b")
	waitForPredictions(n)
}

// TestLogsOfRemovedPods reads the logs of failed pods after their removal and a restart of the node.
func TestLogsOfRemovedPods(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	retained := filepath.Join(n.root, "logs", "failed")
	web := func(args string) {
		n.kubectlIn(demoWorkload("Deployment", "web", "strategy: {type: Recreate}", demoImage, args, "", ""), "apply", "-f", "-")
	}
	podOf := func(app, field string) (value string) {
		n.eventually("a pod of "+app, func() (err error) {
			value, err = n.tryKubectl("", "get", "pod", "-l", "app="+app, "-o", "jsonpath={.items[0]."+field+"}")
			return err
		})
		return value
	}

	// Pods that do not fail leave nothing.
	web("serve")
	n.kubectlIn(demoWorkload("Job", "done", "", demoImage, "echo, fine", "", "restartPolicy: Never"), "apply", "-f", "-")
	n.waitForRollouts("deployment/web")
	n.kubectl("wait", "--for=condition=Complete", "job/done", "--timeout=3m")
	n.kubectl("delete", "job/done", "deployment/web", "--cascade=foreground", "--timeout=3m")
	if _, err := os.Stat(retained); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without a failure: got %v, want no directory", err)
	}

	web("cat, /missing.conf")
	n.kubectlIn(demoWorkload("Job", "report", "backoffLimit: 0", demoImage, "cat, /missing.csv", "", "restartPolicy: Never"), "apply", "-f", "-")
	n.write("static.yaml", demoPod("static", "cat, /missing.txt", ""))
	n.eventually("all fail", n.hasErrors("JobFailed Job default/report", "CrashLoop Pod default/static-"+n.report().Node, "CrashLoop Deployment default/web"))
	failed := podOf("web", "metadata.name")
	web("serve")
	n.remove("static.yaml")
	n.kubectl("delete", "job/report", "--cascade=foreground", "--timeout=3m")
	n.waitForRollouts("deployment/web")

	check := func(names map[string]string) {
		t.Helper()
		for name, want := range names {
			n.eventually("the log of "+name, func() error {
				out, err := n.try("logs", name, "--previous")
				if err != nil {
					return fmt.Errorf("%w: %s", err, out)
				}
				return containsAll(out, "exited with code 1", "Its retained log", want)
			})
		}
	}
	check(map[string]string{"web": failed + "/main ", "deploy/web": "/missing.conf", "static": "/missing.txt"})
	n.holdfast("down")
	n.up()
	check(map[string]string{failed: "/missing.conf", "job/report": "/missing.csv"})
	if out, err := n.try("logs", "done", "--previous"); err == nil || !strings.Contains(out, "has no pods") {
		t.Errorf("a Job that succeeded: %v, %s", err, out)
	}
}
