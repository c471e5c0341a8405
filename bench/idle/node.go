package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/bench/isolated"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

const (
	// These are paths on the isolated host.
	diskDir    = "/var/lib/disk"
	rootDir    = diskDir + "/root"
	podLogsDir = rootDir + "/logs/pods"

	replicas = 3 // of each Deployment
	claims   = 3 // Deployments that have a claim

	startTimeout = 5 * time.Minute
	pollInterval = 5 * time.Second
)

// startScript is the program of the isolated host. Its loop devices are released with the mount namespace.
const startScript = `#!/bin/sh -e
disk() {
	mkdir -p "$2"
	truncate -s 4G "$1"
	mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 "$1"
	mount -o loop "$1" "$2"
	rmdir "$2/lost+found"
}
if [ "$OWN_DISK" ]; then
	disk disk.img ` + diskDir + `
	disk logs.img ` + podLogsDir + `
fi
until [ -s node.yaml ]; do sleep 0.1; done
mkdir -p ` + rootDir + `/manifests
if [ -s apps.yaml ]; then cp apps.yaml ` + rootDir + `/manifests; fi
exec "$HOLDFAST" up --root-dir ` + rootDir + ` --config node.yaml
`

// baseSettings leave the node unaware of a memory limit, below which it would keep a reserve by evicting pods.
const baseSettings = "apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\nfollowContainerLimits: false\n"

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
	if err := os.WriteFile(n.path("start.sh"), []byte(startScript), 0o700); err != nil {
		return nil, errors.Join(err, n.remove())
	}
	return n, nil
}

// configure writes the node's manifests and further settings. A started host waits for them.
func (n *node) configure(apps []string, settings string) error {
	if err := os.WriteFile(n.path("apps.yaml"), []byte(strings.Join(apps, "")), 0o600); err != nil {
		return err
	}
	return os.WriteFile(n.path("node.yaml"), []byte(baseSettings+settings), 0o600)
}

// proc returns a path in /proc of the host's first process.
func (n *node) proc(name string) string { return fmt.Sprintf("/proc/%d/%s", n.cmd.Process.Pid, name) }

func (n *node) path(name string) string { return filepath.Join(n.host.Dir, name) }

// start starts a binary as the node, optionally with one ext4 filesystem for its root directory and
// another for its pods' logs.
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
	started := make(chan error)
	go func() {
		defer close(n.exited)
		// The host is killed when the thread that started it ends, as a thread does after it has entered
		// a network namespace. The lock keeps other goroutines off this thread.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		started <- cmd.Start()
		_ = cmd.Wait() // it ends by being killed
	}()
	if err := <-started; err != nil {
		return err
	}
	n.cmd = cmd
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

// await repeats check until it succeeds or the node exits.
func (n *node) await(ctx context.Context, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	var lastErr error
	for retry.Sleep(ctx, pollInterval) {
		select {
		case <-n.exited:
			return fmt.Errorf("the node has exited: %s", n.lastLogLine())
		default:
		}
		err := check(ctx)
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

// applications returns the manifests of Deployments of small HTTP servers, each with a Service and a
// readiness probe.
func applications(pods int) []string {
	apps := make([]string, pods/replicas)
	for i := range apps {
		var claim, volumes, mounts string
		if i < claims {
			claim = fmt.Sprintf(claimManifest, i)
			volumes = fmt.Sprintf("{name: data, persistentVolumeClaim: {claimName: app%d}}", i)
			mounts = "{name: data, mountPath: /data}"
		}
		apps[i] = claim + fmt.Sprintf(appManifest, i, replicas, volumes, mounts)
	}
	return apps
}

const claimManifest = `---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: app%d}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
`

// Without the annotation, only one replica of a Deployment with a claim would start.
const appManifest = `---
apiVersion: v1
kind: Service
metadata: {name: app%[1]d}
spec: {selector: {app: app%[1]d}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app%[1]d, annotations: {holdfast.dev/shares-data: "true"}}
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
