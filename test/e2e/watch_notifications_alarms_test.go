//go:build full

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const alarmImage = `name: c, image: "holdfast.local/demo:latest", imagePullPolicy: IfNotPresent`

func alarmCronJob(name, spec, jobSpec, args string) string {
	return fmt.Sprintf(`{apiVersion: batch/v1, kind: CronJob, metadata: {name: %s}, spec: {schedule: "* * * * *", %s jobTemplate: {spec: {%s
  backoffLimit: 0, template: {spec: {restartPolicy: Never, containers: [{%s, args: [%s]}]}}}}}}`, name, spec, jobSpec, alarmImage, args)
}

func alarmDeployment(name, container string) string {
	return fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[1]s}, spec: {selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{%[2]s, args: [serve], %[3]s}]}}}}`, name, alarmImage, container)
}

func alarmService(name, meta, app string, targetPort int) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s, %s}, spec: {selector: {app: %s}, ports: [{port: 80, targetPort: %d}]}}`,
		name, meta, app, targetPort)
}

// breakableFirewall gives a node that has not started an iptables-restore that fails once the returned
// function was called.
func breakableFirewall(n *node) (breakIt func()) {
	dir := n.t.TempDir()
	broken := filepath.Join(dir, "broken")
	script := fmt.Sprintf("#!/bin/sh\n[ ! -e %s ] && PATH=%s:/usr/sbin exec iptables-restore \"$@\"\n", broken, os.Getenv("PATH"))
	if err := os.WriteFile(filepath.Join(dir, "iptables-restore"), []byte(script), 0o700); err != nil {
		n.t.Fatal(err)
	}
	n.env = append(n.env, "PATH="+dir+":"+os.Getenv("PATH"))
	return func() { writeFile(n.t, broken, "") }
}

// TestAlarms breaks a node in many ways at once, beside things that only look broken. It expects one
// message for each fault, and no other.
func TestAlarms(t *testing.T) {
	t.Parallel()
	host := newIsolatedHost(t)
	hook := serveWebhook(t, host)
	n := host.newNode(t,
		`notifications: {urls: ["generic+http://127.0.0.1:8099/hook"], heartbeatURL: "http://127.0.0.1:8099/beat", `+
			`heartbeatInterval: 30s, heartbeatState: true, heartbeatFailures: healthchecks}`,
		`silences: [{code: HostUnfit}, {code: NodeDiskFilling}]`)
	breakFirewall := breakableFirewall(n)
	n.up()
	writeFile := func(name, text string) {
		if err := os.WriteFile(filepath.Join(n.root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	faults := []struct {
		message   string
		documents []string
		cause     func()
	}{
		{message: "WARNING Node edge-1: UnplannedReboot", cause: func() {
			n.holdfast("down")
			writeFile("logs/last-run.json", `{"pid": 1, "bootID": "an earlier boot"}`)
			n.up()
		}},
		{message: "ERROR CronJob default/ttl: JobFailed", documents: []string{alarmCronJob("ttl", "", "ttlSecondsAfterFinished: 1,", `exit, "1"`)}},
		{message: "ERROR CronJob default/no-history: JobFailed", documents: []string{alarmCronJob("no-history", "failedJobsHistoryLimit: 0,", "", `exit, "1"`)}},
		{message: "ERROR CronJob default/replaced: JobFailed", documents: []string{alarmCronJob("replaced", "concurrencyPolicy: Replace,", "", "sleep, forever")}},
		{message: "ERROR Deployment default/down: PodNotReady", documents: []string{alarmDeployment("down", "readinessProbe: {tcpSocket: {port: 1}}")}},
		{message: "WARNING Deployment default/published: TargetPortRefused", documents: []string{alarmDeployment("published", "ports: [{containerPort: 80, hostPort: 8182}]")}},
		{message: "ERROR Service default/wrong-port: TargetPortRefused", documents: []string{alarmService("wrong-port", "", "web", 80)}},
		{
			message: "ERROR Database default/main: ResourceNotReady",
			documents: []string{
				`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: databases.example.com}, spec: {group: example.com,
  scope: Namespaced, names: {plural: databases, kind: Database}, versions: [{name: v1, served: true, storage: true, subresources: {status: {}},
  schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`,
			},
			cause: func() {
				n.eventually("a client creates the resource", func() error {
					_, err := n.tryKubectl(`{apiVersion: example.com/v1, kind: Database, metadata: {name: main}}`, "apply", "-f", "-")
					return err
				})
				n.eventually("the operator sets the status", func() error {
					_, err := n.tryKubectl("", "patch", "databases.example.com", "main", "--subresource=status", "--type=merge", "-p",
						`{"status": {"conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": "2020-01-01T00:00:00Z"}]}}`)
					return err
				})
			},
		},
		{message: "WARNING PersistentVolumeClaim default/data: ClaimDeleting", cause: func() {
			n.kubectlIn(`---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: user}, spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}],
  containers: [{`+alarmImage+`, args: [pause], volumeMounts: [{name: v, mountPath: /data}]}]}}`, "apply", "-f", "-")
			n.running("user")
			n.kubectl("delete", "pvc", "data", "--wait=false")
		}},
		{message: "ERROR Node edge-1: ServiceRulesFailed", cause: func() {
			breakFirewall()
			n.write("later.yaml", alarmService("later", "", "web", 8080))
		}},
		{message: "WARNING " + n.root + "/state/exported.json: ExportRecordDamaged", cause: func() { writeFile("state/exported.json", "{") }},
	}
	healthy := []string{
		alarmDeployment("web", ""),
		alarmService("web", "", "web", 8080),
		alarmService("silenced", "annotations: {holdfast.dev/silence: ServiceWithoutEndpoints}", "none", 80),
		alarmCronJob("succeeds", "successfulJobsHistoryLimit: 0,", "", `exit, "0"`),
		alarmCronJob("vanishes", "", "ttlSecondsAfterFinished: 0,", `exit, "0"`),
		`{apiVersion: batch/v1, kind: Job, metadata: {name: dump}, spec: {template: {spec: {restartPolicy: Never,
  initContainers: [{name: dump, image: "holdfast.local/demo:latest", args: [sleep, forever]}], containers: [{` + alarmImage + `, args: [echo]}]}}}}`,
	}

	var want []string
	for i, fault := range faults {
		want = append(want, fault.message)
		if len(fault.documents) > 0 {
			n.write(fmt.Sprintf("fault-%d.yaml", i), "---\n"+strings.Join(fault.documents, "\n---\n"))
		}
		if fault.cause != nil {
			fault.cause()
		}
		if i == 0 {
			n.write("healthy.yaml", "---\n"+strings.Join(healthy, "\n---\n"))
		}
	}
	for _, message := range want {
		n.eventually(message, hook.hasReceived(message))
	}
	n.eventually("the heartbeat reports the errors", hook.hasReceived(`/beat/fail {"node":"edge-1"`, `"manifestRevision":"`, `"ResourceNotReady"`))

	var got []string
	for _, match := range regexp.MustCompile(`((?:ERROR|WARNING|RESOLVED) .*) \(.*\)\n`).FindAllStringSubmatch(hook.text(), -1) {
		got = append(got, match[1])
	}
	slices.Sort(want)
	slices.Sort(got)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("messages (-want +got):\n%s", diff)
	}
	n.waitForStatus("Silenced:", "Service default/silenced")
}
