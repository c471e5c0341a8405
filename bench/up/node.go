package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

const (
	// waitTimeout bounds every wait; it is far above anything measured.
	waitTimeout = 2 * time.Minute
	// pollInterval is the interval for conditions that cannot be watched.
	pollInterval = 5 * time.Millisecond
	name         = "bench"
)

// node is one instance under measurement.
type node struct {
	bin  string
	root string
	cmd  *exec.Cmd // nil if not running
	log  bytes.Buffer
}

// newNode creates the directory of a node without starting it.
func newNode(bin string) (*node, error) {
	root, err := os.MkdirTemp("", "holdfast-bench-")
	if err != nil {
		return nil, err
	}
	n := &node{bin: bin, root: root}
	return n, os.MkdirAll(n.manifest(""), 0o755)
}

// manifest returns the path of a file in the manifest directory.
func (n *node) manifest(file string) string { return filepath.Join(n.root, "manifests", file) }

// write writes a manifest into the directory, as an editor would.
func (n *node) write(file, text string) error {
	tmp := n.manifest("." + file)
	return errors.Join(os.WriteFile(tmp, []byte(text), 0o644), os.Rename(tmp, n.manifest(file)))
}

// start starts the node's process and returns the start time.
func (n *node) start(ctx context.Context) (time.Time, error) {
	n.log.Reset()
	// The node must outlive a cancelled run, so that it can be removed.
	n.cmd = exec.CommandContext(context.WithoutCancel(ctx), n.bin, "--root-dir", n.root, "up",
		"--node-name", name, "--api-port", "0", "--kubelet-port", "0")
	n.cmd.Stdout, n.cmd.Stderr = &n.log, &n.log
	began := time.Now()
	return began, n.cmd.Start()
}

// startReady starts the node, waits until it is ready, and returns a client of
// its API.
func (n *node) startReady(ctx context.Context) (*kubernetes.Clientset, error) {
	began, err := n.start(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := n.await(ctx, began, "the node is ready", n.reportsReady); err != nil {
		return nil, err
	}
	return n.client()
}

// stop stops the process and leaves the pods running.
func (n *node) stop() error {
	if n.cmd == nil {
		return nil
	}
	err := n.cmd.Process.Signal(syscall.SIGTERM)
	if err == nil {
		err = n.cmd.Wait()
	}
	n.cmd = nil
	if err != nil {
		return fmt.Errorf("the node exited with an error: %w\n%s", err, n.log.String())
	}
	return nil
}

// remove uninstalls the node and deletes its directory.
func (n *node) remove(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), waitTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, n.bin, "--root-dir", n.root, "uninstall", "--yes").CombinedOutput()
	if err != nil {
		return fmt.Errorf("uninstall %s: %w\n%s", n.root, err, out)
	}
	if n.cmd != nil { // uninstall has stopped it
		if err := n.cmd.Wait(); err != nil {
			return fmt.Errorf("the node exited with an error: %w\n%s", err, n.log.String())
		}
		n.cmd = nil
	}
	return os.RemoveAll(n.root)
}

// client returns an administrator's client, once the node has written the kubeconfig.
func (n *node) client() (*kubernetes.Clientset, error) {
	cfg, err := clientcmd.BuildConfigFromFlags("", filepath.Join(n.root, "admin.kubeconfig"))
	if err != nil {
		return nil, err
	}
	cfg.QPS = -1 // measure the node, not the client's rate limiter
	return kubernetes.NewForConfig(cfg)
}

// apiReady reports whether the API is ready.
func (n *node) apiReady(ctx context.Context) bool {
	client, err := n.client()
	if err != nil {
		return false
	}
	var status int
	client.RESTClient().Get().AbsPath("/readyz").Do(ctx).StatusCode(&status)
	return status == http.StatusOK
}

// apiHasNoPods reports whether the API has no pods; a mirror pod is deleted once its pod has
// terminated.
func (n *node) apiHasNoPods(ctx context.Context) bool {
	client, err := n.client()
	if err != nil {
		return false
	}
	pods, err := client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	return err == nil && len(pods.Items) == 0
}

// reportsReady reports whether the node is ready for pods.
func (n *node) reportsReady(ctx context.Context) bool {
	r, err := n.report(ctx)
	return err == nil && r.Ready
}

func (n *node) report(ctx context.Context) (*control.Report, error) {
	in, err := instance.Open(n.root)
	if err != nil {
		return nil, err
	}
	return control.NewClient(in.ControlSocket()).Report(ctx)
}

// await waits until check is true and returns how long after began that was.
func (n *node) await(ctx context.Context, began time.Time, what string, check func(context.Context) bool) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		if check(ctx) {
			return time.Since(began), nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return 0, fmt.Errorf("wait until %s: %w\n%s", what, ctx.Err(), n.log.String())
		}
	}
}

// podsRun reports whether count pods are running, according to the node's own report.
func (n *node) podsRun(count int) func(context.Context) bool {
	return func(ctx context.Context) bool {
		r, err := n.report(ctx)
		if err != nil || len(r.Pods) != count {
			return false
		}
		for _, p := range r.Pods {
			if p.Ready != p.Total {
				return false
			}
		}
		return true
	}
}
