//go:build full

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/fakes/logind"
)

// TestWorkloads runs each kind of workload on one node, and then checks that they
// return after down and up and after a host shutdown.
func TestWorkloads(t *testing.T) {
	t.Parallel()
	host := logind.Start(t)
	n := newNode(t)
	n.env = []string{"DBUS_SYSTEM_BUS_ADDRESS=" + host.Address()}
	n.upWith(shutdownPeriods)
	n.importBusybox()
	for _, step := range []struct {
		name string
		run  func(*testing.T, *node)
	}{
		{"rollout, rollback and scale", testWorkloadRollout},
		{"StatefulSet claims", testWorkloadClaims},
		{"DaemonSet", testWorkloadDaemonSet},
		{"placement rules", testWorkloadPlacement},
		{"Job and CronJob", testWorkloadJobs},
		{"custom resource", testWorkloadCustomResource},
		{"autoscaler", testWorkloadAutoscaler},
		{"down and up", func(t *testing.T, n *node) {
			n.holdfast("down")
			n.upWith(shutdownPeriods)
			workloadsAreBack(t, n)
		}},
		{"host shutdown", func(t *testing.T, n *node) {
			before := n.kubectl("get", "pods", "-l", "app=web", "-o", "name")
			awaitInhibitors(n, host, 1)
			host.SetDown(true)
			awaitInhibitors(n, host, 0)
			n.reboot()
			host.SetDown(false)
			n.upWith(shutdownPeriods)
			workloadsAreBack(t, n)
			// Each terminated pod has one replacement, which waited for the node.
			if after := n.kubectl("get", "pods", "-l", "app=web", "-o", "name"); len(strings.Fields(after)) > 2*len(strings.Fields(before)) {
				t.Errorf("pods before:\n%safter:\n%s", before, after)
			}
		}},
	} {
		ok := t.Run(step.name, func(t *testing.T) {
			n.t = t
			step.run(t, n)
		})
		if !ok {
			return
		}
	}
}

// applyWorkload applies a workload whose pods have the label app=name. spec,
// podSpec and container are more fields, in YAML flow style with a trailing comma.
func applyWorkload(n *node, kind, name, spec, podSpec, container string) {
	n.t.Helper()
	if !strings.Contains(container, "image:") {
		container += " image: holdfast.local/demo:latest, args: [serve],"
	}
	n.kubectlIn(fmt.Sprintf(`apiVersion: apps/v1
kind: %[1]s
metadata: {name: %[2]s}
spec: {%[3]s selector: {matchLabels: {app: %[2]s}}, template: {metadata: {labels: {app: %[2]s}},
  spec: {%[4]s terminationGracePeriodSeconds: 1, containers: [{%[5]s imagePullPolicy: IfNotPresent, name: main}]}}}
`, kind, name, spec, podSpec, container), "apply", "-f", "-")
}

func testWorkloadRollout(_ *testing.T, n *node) {
	version := func(want string) {
		n.t.Helper()
		n.waitForRollouts("deployment/web")
		n.prints(want+" "+want, "get", "pods", "-l", "app=web", "-o", "jsonpath={..env[0].value}")
	}
	for _, v := range []string{"one", "two"} {
		applyWorkload(n, "Deployment", "web", "replicas: 2,", "", "env: [{name: VERSION, value: "+v+"}],")
		version(v)
	}
	n.kubectl("rollout", "undo", "deployment/web")
	version("one")

	n.kubectl("expose", "deployment/web", "--port=8080")
	n.kubectl("scale", "deployment/web", "--replicas=3")
	n.prints("true true true", "get", "endpointslices", "-l", "kubernetes.io/service-name=web", "-o", "jsonpath={..conditions.ready}")
	n.kubectl("scale", "deployment/web", "--replicas=1")
	n.prints("one", "get", "pods", "-l", "app=web", "-o", "jsonpath={..env[0].value}")
}

func testWorkloadClaims(_ *testing.T, n *node) {
	apply := func() {
		applyWorkload(n, "StatefulSet", "db",
			"replicas: 2, volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}}],",
			"", "volumeMounts: [{name: data, mountPath: /data}],")
		n.waitForRollouts("statefulset/db")
	}
	apply()
	for _, pod := range []string{"db-0", "db-1"} {
		n.kubectl("exec", pod, "--", "/demo", "write", "/data/owner", pod)
	}
	// The claims outlive the StatefulSet, and each returns to its own pod.
	n.kubectl("delete", "statefulset/db", "--cascade=foreground", "--timeout=3m")
	apply()
	claimsHaveTheirData(n)
}

func claimsHaveTheirData(n *node) {
	n.t.Helper()
	for _, pod := range []string{"db-0", "db-1"} {
		n.prints(pod, "exec", pod, "--", "/demo", "cat", "/data/owner")
	}
}

func testWorkloadDaemonSet(_ *testing.T, n *node) {
	applyWorkload(n, "DaemonSet", "agent", "", "", "")
	n.waitForRollouts("daemonset/agent")
	n.prints("1", "get", "daemonset/agent", "-o", "jsonpath={.status.numberReady}")
}

// Rules that prefer more nodes are met by one. A required anti-affinity is not.
func testWorkloadPlacement(_ *testing.T, n *node) {
	const term = "{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: placed}}}"
	applyWorkload(n, "Deployment", "placed", "replicas: 2,", `affinity: {
    nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: In, values: [linux]}]}]}},
    podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: `+term+`}]}},
    topologySpreadConstraints: [{maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: placed}}}],`, "")
	n.waitForRollouts("deployment/placed")
	applyWorkload(n, "Deployment", "apart", "", "affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: ["+term+"]}},", "")
	n.prints("Unschedulable", "get", "pods", "-l", "app=apart", "-o", "jsonpath={..conditions[0].reason}")
	n.kubectl("delete", "deployment/placed")
	n.waitForRollouts("deployment/apart")
	n.kubectl("delete", "deployment/apart")
}

func testWorkloadJobs(_ *testing.T, n *node) {
	job := func(args string) string {
		return "{backoffLimit: 0, template: {spec: {restartPolicy: Never, containers: " +
			"[{name: main, image: 'holdfast.local/demo:latest', imagePullPolicy: IfNotPresent, args: [" + args + "]}]}}}"
	}
	n.kubectlIn(`apiVersion: batch/v1
kind: CronJob
metadata: {name: minutely}
spec: {schedule: "* * * * *", timeZone: Etc/UTC, jobTemplate: {spec: `+job("echo, tick")+`}}
---
{apiVersion: batch/v1, kind: Job, metadata: {name: succeeds}, spec: `+job("echo, done")+`}
---
{apiVersion: batch/v1, kind: Job, metadata: {name: fails}, spec: `+job("exit, '3'")+`}
`, "apply", "-f", "-")
	n.kubectl("wait", "job/succeeds", "--for=condition=Complete", "--timeout=3m")
	n.prints("done", "logs", "job/succeeds")
	n.kubectl("wait", "job/fails", "--for=condition=Failed", "--timeout=3m")
	n.kubectl("wait", "cronjob/minutely", "--for=jsonpath={.status.lastSuccessfulTime}", "--timeout=3m")
	n.kubectl("delete", "cronjob/minutely", "job/succeeds", "job/fails")
	n.prints("", "get", "pods", "-l", "batch.kubernetes.io/job-name", "-o", "name")
}

func testWorkloadCustomResource(t *testing.T, n *node) {
	n.kubectlIn(`apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, properties: {size: {type: integer, default: 3, description: Number of teeth.}}}}
`, "apply", "-f", "-")
	n.kubectl("wait", "crd/widgets.example.com", "--for=condition=Established", "--timeout=3m")
	n.eventually("kubectl finds the kind", func() error {
		_, err := n.tryKubectl("apiVersion: example.com/v1\nkind: Widget\nmetadata: {name: gear}\n", "apply", "-f", "-")
		return err
	})
	if err := containsAll(n.kubectl("explain", "widget.size"), "Number of teeth."); err != nil {
		t.Error(err)
	}
}

// The load is in the first pod only, so that the average falls as pods are added.
func testWorkloadAutoscaler(_ *testing.T, n *node) {
	applyWorkload(n, "Deployment", "scaled", "", "", "image: "+busyboxImage+", resources: {requests: {cpu: 20m}, limits: {cpu: 200m}},"+
		` command: [sh, -c, "while true; do while test -e /tmp/load; do :; done; sleep 2; done"],`)
	n.waitForRollouts("deployment/scaled")
	pod := strings.TrimSpace(n.kubectl("get", "pods", "-l", "app=scaled", "-o", "name"))
	n.kubectlIn(`apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: scaled}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: scaled}
  maxReplicas: 2
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 100}}}]
  behavior: {scaleDown: {stabilizationWindowSeconds: 0}}
`, "apply", "-f", "-")
	n.kubectl("exec", pod, "--", "touch", "/tmp/load")
	n.prints("2", "get", "deployment/scaled", "-o", "jsonpath={.status.readyReplicas}")
	n.kubectl("exec", pod, "--", "busybox", "rm", "/tmp/load")
	n.prints("1", "get", "deployment/scaled", "-o", "jsonpath={.status.replicas}")
	n.kubectl("delete", "hpa/scaled", "deployment/scaled")
}

// workloadsAreBack runs a command in each workload, since its status may still be
// the one from before the restart.
func workloadsAreBack(t *testing.T, n *node) {
	t.Helper()
	n.prints("one", "exec", "deployment/web", "--", "/demo", "echo", "one")
	n.prints("up", "exec", "daemonset/agent", "--", "/demo", "echo", "up")
	claimsHaveTheirData(n)
	n.prints("3", "get", "widget/gear", "-o", "jsonpath={.size}")
}
