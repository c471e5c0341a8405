//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// TestImagesAreCollected lowers the thresholds so that the disk counts as full. Unused images are
// removed, an image that a pod or a CronJob refers to is retained even without a container, and the node reports
// that it could not free enough space.
func TestImagesAreCollected(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	const gone, named, idle = "holdfast.local/gone:test", "holdfast.local/named:test", "holdfast.local/idle:test"
	for _, ref := range []string{gone, named, idle} {
		n.importImage(ociimage.Image{Refs: []string{ref}, Files: map[string]ociimage.File{"/name": {Mode: 0o644, Content: []byte(ref)}}, Cmd: []string{"/name"}})
	}
	n.kubectl("create", "cronjob", "nightly", "--image", idle, "--schedule", "0 3 29 2 *")
	n.write("waits.yaml", `apiVersion: v1
kind: Pod
metadata: {name: waits}
spec:
  containers:
  - {name: main, image: holdfast.local/named:test, volumeMounts: [{name: v, mountPath: /v}]}
  volumes:
  - {name: v, configMap: {name: not-there-yet}}
`)
	n.eventually("the pod waits", func() error {
		if n.pod("waits-edge-1") == nil {
			return errors.New("no such pod")
		}
		return nil
	})
	n.holdfast("down")
	n.upWith("  imageGCHighThresholdPercent: 1\n  imageGCLowThresholdPercent: 0\n")
	n.eventually("the unused image is removed", func() error {
		if images := n.images(); strings.Contains(images, gone) {
			return fmt.Errorf("still there:\n%s", images)
		}
		return nil
	})
	if err := containsAll(n.images(), named, idle, "holdfast.local/pause:1", "holdfast.local/demo:latest"); err != nil {
		t.Error(err)
	}
	n.eventually("the event", func() error { return containsAll(n.kubectl("get", "events", "-A"), "FreeDiskSpaceFailed") })
	metrics := n.kubectl("get", "--raw", "/api/v1/nodes/edge-1/proxy/metrics")
	if err := containsAll(metrics, `kubelet_image_garbage_collected_total{reason="space"} 1`); err != nil {
		t.Error(err)
	}
}

// TestLogsAreRotated follows a log across several rotations: no line is lost or duplicated, and the
// number of files stays within the limit.
func TestLogsAreRotated(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.upWith("  containerLogMaxSize: 64Ki\n  containerLogMaxFiles: 3\n  containerLogMonitorInterval: 3s\n")
	n.importBusybox()
	// The writer pauses around each batch, because only the logs of running containers are rotated. A batch
	// just exceeds the size of a file. Larger files would reach the limit of all files, and fewer would remain.
	const batch, lines = 1400, 3 * 1400
	gates := t.TempDir()
	pass := func(line int) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(gates, strconv.Itoa(line)), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	n.write("writer.yaml", fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  restartPolicy: Never
  containers:
  - name: main
    image: %s
    command: [sh, -c, 'gate() { while [ ! -e /gates/$i ]; do sleep 0.1; done; }; echo begin; i=0; gate;
      while [ $i -lt %d ]; do i=$((i+1)); echo line $i; [ $((i %% 100)) -ne 0 ] || sleep 0.2; [ $((i %% %d)) -ne 0 ] || gate; done']
    volumeMounts: [{name: gates, mountPath: /gates}]
  volumes: [{name: gates, hostPath: {path: %q}}]
`, busyboxImage, lines, batch, gates))
	n.running("writer-edge-1")

	followed := filepath.Join(t.TempDir(), "followed")
	out, err := os.Create(followed)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	follow := exec.CommandContext(t.Context(), kubectlBin, "--kubeconfig", filepath.Join(n.root, "admin.kubeconfig"), "logs", "-f", "writer-edge-1")
	follow.Stdout, follow.Stderr = out, out
	if err := follow.Start(); err != nil {
		t.Fatal(err)
	}
	got := func() string {
		text, err := os.ReadFile(followed)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	n.eventually("the log is followed", func() error { return containsAll(got(), "begin\n") })
	current := filepath.Join(n.root, "logs", "pods", "default_writer-edge-1_*", "main", "0.log")
	for line := batch; line <= lines; line += batch {
		pass(line - batch)
		n.eventually(fmt.Sprintf("line %d is followed, and no rotation is due", line), func() error {
			if text := got(); !strings.HasSuffix(text, fmt.Sprintf("line %d\n", line)) {
				return fmt.Errorf("followed %d lines", strings.Count(text, "\n"))
			}
			found := glob(t, current)
			if len(found) != 1 {
				return fmt.Errorf("current logs: %q", found)
			}
			info, err := os.Stat(found[0])
			if err == nil && info.Size() >= 64<<10 {
				err = fmt.Errorf("the log has %d bytes", info.Size())
			}
			return err
		})
	}
	n.eventually("the oldest file is removed, and the next is compressed", func() error {
		if files := glob(t, current+"*"); len(files) != 3 || !strings.HasSuffix(files[1], ".gz") {
			return fmt.Errorf("files %q, want the current one, one that is compressed and the newest that was rotated", files)
		}
		return nil
	})

	pass(lines)
	if err := follow.Wait(); err != nil {
		t.Errorf("kubectl logs -f: %v", err)
	}
	var want strings.Builder
	want.WriteString("begin\n")
	for i := range lines {
		fmt.Fprintf(&want, "line %d\n", i+1)
	}
	if text := got(); text != want.String() {
		t.Errorf("followed %d lines, want %d; the first difference is at %s", strings.Count(text, "\n"), lines+1, firstDifference(text, want.String()))
	}
}

// firstDifference returns the first line of got that differs from want.
func firstDifference(got, want string) string {
	theirs := strings.Split(want, "\n")
	for i, line := range strings.Split(got, "\n") {
		if i >= len(theirs) || line != theirs[i] {
			return fmt.Sprintf("line %d: %q", i, line)
		}
	}
	return "the end"
}
