//go:build guest

package guest_test

import (
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/guest"
)

// notesApp is a Deployment with a claim behind a LoadBalancer. Its preStop hook writes to the claim.
const notesApp = `
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: notes}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Mi}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: notes}, spec: {type: LoadBalancer, selector: {app: notes}, ports: [{port: 8000, targetPort: 8080}]}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: notes}, spec: {selector: {matchLabels: {app: notes}}, template: {
  metadata: {labels: {app: notes}},
  spec: {terminationGracePeriodSeconds: 200, volumes: [{name: data, persistentVolumeClaim: {claimName: notes}}], containers: [{
    name: main, image: "holdfast.local/demo:latest", args: [serve], volumeMounts: [{name: data, mountPath: /data}],
    resources: {limits: {memory: 100Mi}}, lifecycle: {preStop: {exec: {command: [/demo, write, /data/stopped, gracefully]}}}}]}}}}
`

// TestDocker runs the node's image under Docker on cgroup v2, with a memory limit.
func TestDocker(t *testing.T) {
	const image = "../../bin/images/node.tar"
	if _, err := os.Stat(image); err != nil {
		t.Fatalf(`run "make images": %v`, err)
	}
	m := newDebian(t, guest.DebianConfig{
		Packages:   []string{"docker.io", "docker-cli"},
		Files:      map[string]string{"/srv/node.tar": image},
		KernelArgs: []string{"systemd.mask=firewalld.service"},
	})
	n := &node{t: t, m: m}
	bootDebian(t, m)
	n.dumpOnFailure("docker logs --tail 80 node; docker exec node holdfast status -o wide; docker exec node holdfast doctor")
	n.await("stat -fc %T /sys/fs/cgroup", "cgroup2fs")
	sh(t, m, "docker load -i /srv/node.tar; mkdir /srv/manifests; cat >/srv/manifests/notes.yaml <<'END'"+notesApp+"END")
	const run = "docker run -d --name node --privileged --stop-timeout 300 --memory 1500m --cpus 1.5 -p 127.0.0.1:8000:8000 " +
		"-v holdfast:/var/lib/holdfast -v /srv/manifests:/manifests holdfast.local/node"

	t.Log("start")
	sh(t, m, run)
	n.await("curl -sS -m 20 127.0.0.1:8000", "hello from")
	n.await("docker exec node kubectl get nodes -o jsonpath='{..capacity.memory} {..capacity.cpu}'", "1500Mi 1500m")
	n.await("docker exec node kubectl exec deploy/notes -- /demo cat /sys/fs/cgroup/memory.max", "104857600")
	n.await("docker exec node holdfast doctor -o wide", "application container")
	n.await("docker inspect -f '{{.State.Health.Status}}' node | grep -x healthy", "healthy")

	t.Log("stop")
	sh(t, m, "docker stop node")
	if got := strings.TrimSpace(sh(t, m, "docker inspect -f '{{.State.ExitCode}}' node")); got != "0" {
		t.Errorf("the container has exited with %s", got)
	}

	t.Log("a new container on the old volume")
	sh(t, m, "docker rm node; "+run)
	n.await("curl -sS -m 20 127.0.0.1:8000", "hello from")
	n.await("docker exec node kubectl exec deploy/notes -- /demo cat /data/stopped", "gracefully")
}
