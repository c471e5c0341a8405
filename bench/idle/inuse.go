package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/cgi"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing/fstest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationv1 "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/test/fakes/restserver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// The servers and clients of a node in use run in this process, outside the node's cgroup.

const (
	// renewPeriod is the default of controller-runtime, with which most operators are written.
	renewPeriod     = 2 * time.Second
	accessLogPeriod = 10 * time.Second
)

// Neither schedule comes due during a run: runHourlyWork stands in for both.
const (
	inUseSettings = `manifestRepository: {url: "http://%[1]s/fleet/.git", ref: main}
backups: {repository: "rest:http://%[1]s/", passwordFile: %[2]q, appendOnly: true, schedule: "@every 24h"}
`
	cronJobManifest = `apiVersion: batch/v1
kind: CronJob
metadata: {name: hourly}
spec:
  schedule: "@every 24h"
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: job, image: "holdfast.local/demo:latest", imagePullPolicy: IfNotPresent, args: [echo, done]}]
`
)

// execProbe continues appManifest. Its period is the default of a health check in Compose.
const execProbe = `        livenessProbe: {exec: {command: [/demo, exit, "0"]}, periodSeconds: 30, timeoutSeconds: 30}
`

const chartManifest = `apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: chart}
spec: {chartContent: %s}
`

// packChart returns the archive of a chart with one template.
func packChart(template string) ([]byte, error) {
	var packed bytes.Buffer
	compressor := gzip.NewWriter(&packed)
	archive := tar.NewWriter(compressor)
	err := archive.AddFS(fstest.MapFS{
		"chart/Chart.yaml":         {Data: []byte("{apiVersion: v2, name: chart, version: 1.0.0}")},
		"chart/templates/app.yaml": {Data: []byte(template)},
	})
	err = errors.Join(err, archive.Close(), compressor.Close())
	return packed.Bytes(), err
}

// commitManifests creates the node's git repository. The last Deployment is in a chart, and the
// Deployment before it has exec probes.
func (n *idleNode) commitManifests(ctx context.Context) error {
	apps := applications(n.pods)
	last := len(apps) - 1
	chart, err := packChart(apps[last])
	if err != nil {
		return fmt.Errorf("pack the chart: %w", err)
	}
	apps[last] = fmt.Sprintf(chartManifest, base64.StdEncoding.EncodeToString(chart))
	apps[last-1] += execProbe

	files := fstest.MapFS{"hourly.yaml": {Data: []byte(cronJobManifest)}}
	for i, app := range apps {
		files[fmt.Sprintf("app%d.yaml", i)] = &fstest.MapFile{Data: []byte(app)}
	}
	if err := os.CopyFS(n.path("fleet"), files); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "sh", "-ec", "git init -b main; git add .; git -c user.name=bench -c user.email=bench@example.com commit -m manifests")
	cmd.Dir = n.path("fleet")
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("commit the manifests: %w: %s", err, out)
	}
	return nil
}

// serveRepositories serves git and the storage for backups on the node's loopback until ctx is done. It
// returns the settings that name them.
func (n *idleNode) serveRepositories(ctx context.Context) (string, error) {
	git, err := exec.LookPath("git")
	if err != nil {
		return "", err
	}
	if err := n.commitManifests(ctx); err != nil {
		return "", err
	}
	if err := os.WriteFile(n.path("password"), []byte("bench"), 0o600); err != nil {
		return "", err
	}
	var listener net.Listener
	err = n.await(ctx, func(ctx context.Context) (err error) { // the loopback may not be up yet
		listener, err = testenv.ListenIn(ctx, n.proc("ns/net"))
		return err
	})
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { _ = listener.Close() }) // ends Serve

	mux := http.NewServeMux()
	mux.Handle("/", new(restserver.Server))
	mux.Handle("/fleet/", &cgi.Handler{Path: git, Args: []string{"http-backend"}, Env: []string{"GIT_PROJECT_ROOT=" + n.host.Dir, "GIT_HTTP_EXPORT_ALL=1"}})
	server := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	n.spawn(func() error { return server.Serve(listener) })
	return fmt.Sprintf(inUseSettings, listener.Addr(), n.path("password")), nil
}

// startClients starts the operator and the access log, which run until ctx is done. It then runs the
// hourly work once, so that the next backup finds a repository, and the next Job replaces an older Job.
func (n *idleNode) startClients(ctx context.Context) error {
	if err := n.startOperator(ctx); err != nil {
		return fmt.Errorf("start the operator: %w", err)
	}
	pid, err := n.containerProcess()
	if err != nil {
		return err
	}
	n.spawn(func() error { return writeAccessLog(ctx, pid) })
	return n.runHourlyWork(ctx, "first", "--now")
}

// startOperator acquires a Lease with client-go's leader election, and renews it until ctx is done.
func (n *idleNode) startOperator(ctx context.Context) error {
	config, err := clientcmd.BuildConfigFromFlags("", n.proc("root"+rootDir+"/admin.kubeconfig"))
	if err != nil {
		return err
	}
	config.Dial = testenv.DialIn(n.proc("ns/net"))
	client, err := coordinationv1.NewForConfig(config)
	if err != nil {
		return err
	}
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta:  metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: "operator"},
			Client:     client,
			LockConfig: resourcelock.ResourceLockConfig{Identity: "bench"},
		},
		LeaseDuration: time.Minute,
		RenewDeadline: 45 * time.Second,
		RetryPeriod:   renewPeriod,
		Callbacks:     leaderelection.LeaderCallbacks{OnStartedLeading: func(context.Context) {}, OnStoppedLeading: func() {}},
	})
	if err != nil {
		return err
	}
	errNotLeader := errors.New("the operator does not hold its Lease")
	n.spawn(func() error {
		elector.Run(ctx)
		return errNotLeader
	})
	return n.await(ctx, func(context.Context) error {
		if !elector.IsLeader() {
			return errNotLeader
		}
		return nil
	})
}

// writeAccessLog writes lines to the standard output of a container's process until ctx is done.
func writeAccessLog(ctx context.Context, pid int) error {
	const line = `192.0.2.1 - - [02/Jan/2006:15:04:05 +0000] "GET /healthz HTTP/1.1" 200 3 "-" "kube-probe/1.37"` + "\n"
	for retry.Sleep(ctx, accessLogPeriod) {
		if err := os.WriteFile(fmt.Sprintf("/proc/%d/fd/1", pid), []byte(line), 0o600); err != nil {
			return fmt.Errorf("write the access log: %w", err)
		}
	}
	return ctx.Err()
}

// runHourlyWork runs a Job of the CronJob and then a backup, and waits for both.
func (n *idleNode) runHourlyWork(ctx context.Context, job, backupFlag string) error {
	if _, err := n.kubectl(ctx, "create", "job", job, "--from=cronjob/hourly"); err != nil {
		return err
	}
	if _, err := n.kubectl(ctx, "wait", "job", job, "--for=condition=Complete", "--timeout="+startTimeout.String()); err != nil {
		return err
	}
	// A scheduled backup is a child of the agent, so this process joins the agent's cgroup.
	const join = `for dir in $CGROUPS; do [ ! -d "$dir/init" ] || dir=$dir/init; echo 0 >"$dir/cgroup.procs"; done; exec nsenter "$@"`
	cmd := exec.CommandContext(ctx, "sh", "-ec", join, "sh", "--target", strconv.Itoa(n.cmd.Process.Pid), "--all", n.client, "--root-dir", rootDir, "backup", backupFlag)
	cmd.Env = append(n.cmd.Environ(), "CGROUPS="+strings.Join(n.host.CgroupDirs, " "))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("holdfast backup %s: %w: %s", backupFlag, err, out)
	}
	return nil
}
