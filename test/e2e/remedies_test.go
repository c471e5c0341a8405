//go:build full

package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// remedyCommand matches a command in a remedy: in quotes, or at the end if it has quotes of its own.
var remedyCommand = regexp.MustCompile(`"(holdfast [^"]+)"|run: (holdfast .+)$`)

// problemOf returns the current problem with a code, if its object's name begins with name.
func (n *node) problemOf(code health.Code, name string) (health.Problem, error) {
	r := n.report()
	all := slices.Concat(r.Problems, r.Warnings)
	if i := slices.IndexFunc(all, func(p health.Problem) bool { return p.Code == code && strings.HasPrefix(p.Object.Name, name) }); i >= 0 {
		return all[i], nil
	}
	return health.Problem{}, fmt.Errorf("no %s of %q in %v", code, name, all)
}

// followRemedy waits for a problem, pastes the commands of its remedy into a shell, and returns their output.
func (n *node) followRemedy(code health.Code, name string) string {
	n.t.Helper()
	var p health.Problem
	n.eventually("the problem", func() (err error) { p, err = n.problemOf(code, name); return err })
	script := []string{fmt.Sprintf(`export HOLDFAST_ROOT_DIR=%q; holdfast() { %q "$@"; }`, n.root, holdfastBin)}
	for _, match := range remedyCommand.FindAllStringSubmatch(p.Hint, -1) {
		script = append(script, match[1]+match[2])
	}
	out, err := n.run("", "sh", "-ec", strings.Join(script, "\n"))
	if err != nil || len(script) == 1 {
		n.t.Fatalf("the remedy of %q has no command that works: %v\n%s", p, err, out)
	}
	return out
}

// repair is followRemedy for commands that must end the problem.
func (n *node) repair(code health.Code, name string) {
	n.t.Helper()
	n.followRemedy(code, name)
	n.eventually("the remedy ends the problem", func() error {
		if p, err := n.problemOf(code, name); err == nil {
			return fmt.Errorf("still %s", p)
		}
		return nil
	})
}

// TestRemedies provokes the problems of workloads whose remedy is a command, and runs what status prints.
func TestRemedies(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	claim := func(name string) string {
		return fmt.Sprintf("---\n{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s, labels: {app.kubernetes.io/name: notes}}, "+
			"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}\n", name)
	}
	notes := func(name string) string {
		return claim(name) + demoWorkload("Deployment", "notes", "", demoImage, "serve", "volumeMounts: [{name: d, mountPath: /d}]",
			"volumes: [{name: d, persistentVolumeClaim: {claimName: "+name+"}}]")
	}
	n.write("static.yaml", demoPod("static", "serve", "    envFrom: [{configMapRef: {name: settings}}]\n"))
	n.kubectl("create", "configmap", "settings", "--from-literal=A=1")
	n.kubectlIn(notes("old")+
		demoWorkload("Deployment", "hung", "", demoImage, "serve", "livenessProbe: {tcpSocket: {port: 1}, periodSeconds: 1}", "")+
		demoWorkload("Deployment", "loop", "", demoImage, "cat, /missing.conf", "", "")+
		demoWorkload("Deployment", "env", "", demoImage, "serve", "envFrom: [{configMapRef: {name: settings}}]", "")+
		demoWorkload("Job", "report", "backoffLimit: 0", demoImage, `exit, "3"`, "", "restartPolicy: Never")+`---
{apiVersion: batch/v1, kind: CronJob, metadata: {name: nightly}, spec: {schedule: "* * * * *", failedJobsHistoryLimit: 0, jobTemplate: {spec: {backoffLimit: 0,
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: "`+demoImage+`", imagePullPolicy: Never, args: [cat, /missing.csv]}]}}}}}}
---
`+demoPod("once", `exit, "1"`, "  restartPolicy: Never\n"), "apply", "-f", "-")
	n.waitForRollouts("deployment/env", "deployment/notes")
	n.kubectlIn(`---
{apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.gone.example.com}, spec: {group: gone.example.com, version: v1,
  groupPriorityMinimum: 100, versionPriority: 1, insecureSkipTLSVerify: true, service: {namespace: default, name: gone}}}`, "apply", "-f", "-")

	n.repair(health.JobFailed, "report")
	n.repair(health.PodFailed, "once")
	n.running("static-" + n.name)
	n.kubectl("patch", "configmap", "settings", "-p", `{"data": {"A": "2"}}`)
	n.repair(health.ConfigOutdated, "env")
	n.repair(health.ConfigOutdated, "static")

	n.kubectlIn(notes("new"), "apply", "-f", "-")
	n.repair(health.ClaimStartedEmpty, "new")
	volume := n.kubectl("get", "pvc", "new", "-o", "jsonpath={.spec.volumeName}")
	n.kubectl("delete", "pvc", "new", "--wait=false")
	n.followRemedy(health.ClaimDeleting, "new")
	if got := n.kubectl("get", "pv", volume, "-o", "jsonpath={.spec.persistentVolumeReclaimPolicy}"); got != "Retain" {
		t.Errorf("the volume of the deleted claim has the policy %s", got)
	}

	n.awaitOutput("status -o json", "its Job is gone")
	for _, tc := range []struct {
		code       health.Code
		name, want string
	}{
		{health.JobFailed, "nightly", "open /missing.csv"},
		{health.CrashLoop, "loop", "open /missing.conf"},
		{health.CrashLoop, "hung", "Liveness probe failed"},
	} {
		if err := containsAll(n.followRemedy(tc.code, tc.name), tc.want); err != nil {
			t.Error(err)
		}
	}
	n.repair(health.APIServiceUnavailable, "v1.gone")
}

func TestRemedyOfOmittedFlag(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.flags = []string{"--manifest-dir", t.TempDir()}
	n.up()
	n.stopAgent()
	n.flags = nil
	n.up()
	n.repair(health.FlagOmitted, "")
}
