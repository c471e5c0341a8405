package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/bench/isolated"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

const (
	// diskDir and rootDir are paths on the isolated host.
	diskDir = "/var/lib/disk"
	rootDir = diskDir + "/root"

	replicas = 3 // of each Deployment
	claims   = 3 // Deployments that have a claim

	startTimeout = 5 * time.Minute
	pollInterval = 5 * time.Second
)

// startScript is the program of the isolated host. Its loop device is released with the mount namespace.
const startScript = `#!/bin/sh -e
mkdir ` + diskDir + `
if [ "$OWN_DISK" ]; then
	truncate -s 4G disk.img
	mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 disk.img
	mount -o loop disk.img ` + diskDir + `
fi
mkdir -p ` + rootDir + `/manifests
if [ -s apps.yaml ]; then cp apps.yaml ` + rootDir + `/manifests; fi
exec "$HOLDFAST" up --root-dir ` + rootDir + ` --config node.yaml
`

// settings leave the node unaware of a memory limit, below which it would keep a reserve by evicting pods.
const settings = "{apiVersion: holdfast.dev/v1alpha1, kind: NodeConfiguration, followContainerLimits: false}\n"

// A node is "holdfast up" on an isolated host. Its clients run outside that host's cgroup.
type node struct {
	host    *isolated.Host
	cgroups *cgroupfs.Tree
	client  string // the binary that provides kubectl
	pods    int

	cmd    *exec.Cmd     // nil until start
	exited chan struct{} // closed when cmd has ended
}

// newNode prepares a node that will run pods. The caller calls remove.
func newNode(client string, pods int) (*node, error) {
	cgroups, err := cgroupfs.New()
	if err != nil {
		return nil, err
	}
	host, err := isolated.New()
	if err != nil {
		return nil, err
	}
	n := &node{host: host, cgroups: cgroups, client: client, pods: pods, exited: make(chan struct{})}
	for name, content := range map[string]string{"start.sh": startScript, "node.yaml": settings, "apps.yaml": manifests(pods)} {
		if err := os.WriteFile(n.path(name), []byte(content), 0o700); err != nil { //nolint:gosec // one is a script
			return nil, errors.Join(err, n.remove())
		}
	}
	return n, nil
}

func (n *node) path(name string) string { return filepath.Join(n.host.Dir, name) }

// start starts a binary as the node, optionally with its root directory on an ext4 filesystem of its own.
func (n *node) start(ctx context.Context, binary string, ownDisk bool) error {
	log, err := os.Create(n.path("node.log"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := n.host.Command(ctx, n.path("start.sh"), "HOLDFAST="+binary)
	if ownDisk {
		cmd.Env = append(cmd.Env, "OWN_DISK=true")
	}
	cmd.Stdout = log
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		return err
	}
	n.cmd = cmd
	go func() {
		defer close(n.exited)
		_ = cmd.Wait() // it ends by being killed
	}()
	return nil
}

// remove kills the node with its pods, and removes its files.
func (n *node) remove() error {
	if n.cmd != nil {
		_ = n.cmd.Process.Kill() // it may have exited
		<-n.exited
	}
	return n.host.Remove()
}

// kubectl runs kubectl in the node's network and mount namespaces, and returns its output.
func (n *node) kubectl(ctx context.Context, args ...string) (string, error) {
	enter := []string{"--target", strconv.Itoa(n.cmd.Process.Pid), "--net", "--mount", n.client, "--root-dir", rootDir, "kubectl", "--request-timeout=1m"}
	cmd := exec.CommandContext(ctx, "nsenter", append(enter, args...)...)
	cmd.Env = []string{"HOME=" + n.host.Dir}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("kubectl %s: %w: %s", args[0], err, strings.TrimSpace(stderr.String()))
	}
	return string(out), nil
}

// checkServes returns an error unless the node is ready, and all its pods pass their probes without
// having been restarted.
func (n *node) checkServes(ctx context.Context) error {
	const template = `{range .items[*]}{.kind}:{.status.conditions[?(@.type=="Ready")].status}:{.status.containerStatuses[0].restartCount} {end}`
	states, err := n.kubectl(ctx, "get", "nodes,pods", "--output=jsonpath="+template)
	if err != nil {
		return err
	}
	if !strings.Contains(states, "Node:True:") {
		return errors.New("the node is not ready")
	}
	if ready := strings.Count(states, "Pod:True:0 "); ready != n.pods {
		return fmt.Errorf("%d of %d pods are ready and were never restarted", ready, n.pods)
	}
	return nil
}

// awaitServing waits until checkServes succeeds.
func (n *node) awaitServing(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	var lastErr error
	for retry.Sleep(ctx, pollInterval) {
		select {
		case <-n.exited:
			return fmt.Errorf("the node has exited: %s", n.lastLogLine())
		default:
		}
		err := n.checkServes(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil {
			lastErr = err
		}
	}
	return errors.Join(context.Cause(ctx), lastErr)
}

func (n *node) lastLogLine() string {
	data, _ := os.ReadFile(n.path("node.log")) // only for a message
	log := strings.TrimSpace(string(data))
	return log[strings.LastIndexByte(log, '\n')+1:]
}

// usage reads the cgroup of the whole host, which includes the pods.
func (n *node) usage() (cgroupfs.Reading, error) {
	var r cgroupfs.Reading
	err := n.cgroups.Read(n.host.Cgroup, &r)
	return r, err
}

// manifests returns Deployments of small HTTP servers, each with a Service and a readiness probe.
func manifests(pods int) string {
	var b strings.Builder
	for i := range pods / replicas {
		var volumes, mounts string
		if i < claims {
			fmt.Fprintf(&b, claimManifest, i)
			volumes = fmt.Sprintf("{name: data, persistentVolumeClaim: {claimName: app%d}}", i)
			mounts = "{name: data, mountPath: /data}"
		}
		fmt.Fprintf(&b, appManifest, i, replicas, volumes, mounts)
	}
	return b.String()
}

const claimManifest = `---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: app%d}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
`

const appManifest = `---
apiVersion: v1
kind: Service
metadata: {name: app%[1]d}
spec: {selector: {app: app%[1]d}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app%[1]d}
spec:
  replicas: %[2]d
  selector: {matchLabels: {app: app%[1]d}}
  template:
    metadata: {labels: {app: app%[1]d}}
    spec:
      volumes: [%[3]s]
      containers:
      - name: app
        image: holdfast.local/demo:latest
        imagePullPolicy: IfNotPresent
        args: [serve]
        volumeMounts: [%[4]s]
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 10}
`
