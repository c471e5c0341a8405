// Package savertest builds the command saver, and describes workloads that run it.
package savertest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Build returns the path of a static saver.
func Build(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "saver")
	cmd := exec.CommandContext(t.Context(), "go", "build", "-o", path, "github.com/holdfast-dev/holdfast/test/fakes/saver")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build saver: %v\n%s", err, out)
	}
	return path
}

// Deployment returns the manifest of a server with a preStop hook. program is the path of saver on the node,
// and the server records its steps in the file dir/name there.
func Deployment(name, program, dir string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
%[2]s          lifecycle: {preStop: {exec: {command: [/saver, hook, /data/%[1]s]}}}
`, name, podSpec("serve", name, program, dir))
}

// Job is like [Deployment], for a Job that allows no failure, and that finishes only after an interruption.
func Job(name, program, dir string) string {
	return fmt.Sprintf(`apiVersion: batch/v1
kind: Job
metadata: {name: %s}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
%s`, name, podSpec("job", name, program, dir))
}

func podSpec(mode, name, program, dir string) string {
	return fmt.Sprintf(`      volumes:
        - {name: program, hostPath: {path: %s}}
        - {name: data, hostPath: {path: %s}}
      containers:
        - name: main
          image: holdfast.local/demo:latest
          imagePullPolicy: IfNotPresent
          command: [/saver, %s, /data/%s]
          volumeMounts: [{name: program, mountPath: /saver, readOnly: true}, {name: data, mountPath: /data}]
`, program, dir, mode, name)
}
