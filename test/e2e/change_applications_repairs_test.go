//go:build full

package e2e

import (
	"net/http"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestResumeEndsOrNamesManualChanges(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.write("web.yaml", demoWorkload("Deployment", "web", "", demoImage, "serve", "", ""))
	n.waitForApp("web")

	n.holdfast("pause", "web")
	n.kubectl("scale", "deployment/web", "--replicas=0")
	n.holdfast("kubectl", "set", "env", "deployment/web", "DEBUG=added")
	n.holdfast("resume", "web")
	n.waitForApp("web", "added")
	n.waitForFileProblem(health.ManifestNotApplied, "web.yaml", "DEBUG")

	n.repair(health.ManifestNotApplied, "web")
	n.waitForApp("web", "Env:[]EnvVar{}")
}

func TestCommandsCoverCronJobs(t *testing.T) {
	t.Parallel()
	n := newPinnedNode(t)
	n.publish("1")
	n.upWith(n.mirror)
	n.kubectl("create", "secret", "docker-registry", "login", "--docker-server=moving.example", "--docker-username="+registryUser, "--docker-password="+registryPassword)
	n.write("nightly.yaml", demoWorkload("CronJob", "nightly", "schedule: '0 3 29 2 *'", movingTag, "", "", "restartPolicy: Never, imagePullSecrets: [{name: login}]"))
	n.awaitOutput("kubectl create job first --from cronjob/nightly", "created")
	running := n.waitForApp("nightly")

	n.holdfast("stop", "nightly")
	n.prints("true", "get", "cronjob/nightly", "-o", "jsonpath={.spec.suspend}")
	n.holdfast("start", "nightly")
	n.awaitOutput("kubectl get cronjob/nightly -o yaml", "suspend: false")
	if got := n.waitForApp("nightly"); got != running {
		t.Errorf("the running Job was replaced: got %s, want %s", got, running)
	}

	n.publish("2")
	n.wantResult("update --dry-run", 0, "nightly", movingTag)
	n.status.Store(http.StatusForbidden)
	n.wantResult("update", 1, "Secret default/login")
	n.status.Store(0)
	n.repair(health.UpdateFailed, "nightly")
	n.kubectl("create", "job", "second", "--from", "cronjob/nightly")
	n.awaitOutput("kubectl exec job/second -- /demo env", "VERSION=2")
}
