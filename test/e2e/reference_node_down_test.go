//go:build full

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// TestDownAfterInterruptedDown checks that a second down waits for the stop that the first began.
func TestDownAfterInterruptedDown(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.importBusybox()
	out := t.TempDir()
	n.write("slow.yaml", fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: slow}
spec:
  terminationGracePeriodSeconds: 120
  containers:
    - name: main
      image: %s
      command: [sh, -c, 'until test -e /out/end; do sleep 0.1; done']
      volumeMounts: [{name: out, mountPath: /out}]
  volumes: [{name: out, hostPath: {path: %s}}]
`, busyboxImage, out))
	n.running("slow-edge-1")
	in, err := instance.Open(n.root)
	if err != nil {
		t.Fatal(err)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	if err := control.NewClient(in.ControlSocket()).Down(ctx, func(string) { interrupt() }); err == nil {
		t.Fatal("the first down was not interrupted")
	}

	second := exec.CommandContext(t.Context(), holdfastBin, "--root-dir", n.root, "down")
	stdout, err := second.StdoutPipe()
	if err == nil {
		err = second.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	progress := bufio.NewReader(stdout)
	first, _ := progress.ReadString('\n')
	if err := os.WriteFile(filepath.Join(out, "end"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	rest, _ := io.ReadAll(progress)
	if err := second.Wait(); err != nil || !strings.Contains(first, "already stopping; waiting") {
		t.Errorf("the second down: %v\n%s%s", err, first, rest)
	}
	if left := processes(t, in.ID); len(left) != 0 {
		t.Errorf("still running: %v", left)
	}
}
