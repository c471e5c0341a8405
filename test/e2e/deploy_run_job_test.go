//go:build full

package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// oneJob is a Job with the given fields in its spec and in its only container.
func oneJob(name, spec, container string) string {
	return fmt.Sprintf(`apiVersion: batch/v1
kind: Job
metadata: {generateName: %s-}
spec:
  %s
  template:
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 3
      containers:
      - {name: app, image: "holdfast.local/demo:latest", %s}
`, name, strings.ReplaceAll(spec, ", ", "\n  "), container)
}

func TestRunJob(t *testing.T) {
	t.Parallel()
	runCases(t, map[string]runCase{
		"success":            {manifest: oneJob("ok", "", `args: [echo, hello]`), stdout: "hello\n"},
		"an immediate TTL":   {manifest: oneJob("ttl", "ttlSecondsAfterFinished: 0", `args: [echo, hello]`), stdout: "hello\n"},
		"indexed completion": {manifest: oneJob("index", "completions: 2, completionMode: Indexed", `args: [env, JOB_COMPLETION_INDEX]`), stdout: "0\n1\n"},
		"a retry fails too": {
			manifest: oneJob("retry", "backoffLimit: 1", `args: [cat, /none]`),
			code:     1, stdout: strings.Repeat("demo: open /none: no such file or directory\n", 2), stderr: []string{"BackoffLimitExceeded"},
		},
		"restarts in place": {
			manifest: strings.Replace(oneJob("restart", "backoffLimit: 1", `args: [exit, "7"]`), "Never", "OnFailure", 1),
			code:     7, stderr: []string{"container app exited with code 7"},
		},
		"deadline":      {manifest: oneJob("deadline", "activeDeadlineSeconds: 2", `args: [sleep, forever]`), code: 124, stderr: []string{"DeadlineExceeded"}},
		"timeout":       {manifest: oneJob("timeout", "", `args: [sleep, forever]`), args: []string{"--timeout", "3s"}, code: 124, stderr: []string{"--timeout"}},
		"no image":      {manifest: strings.Replace(oneJob("image", "", `imagePullPolicy: Never`), "demo:latest", "none:1", 1), code: 121, stderr: []string{"ErrImageNeverPull"}},
		"no program":    {manifest: oneJob("program", "", `command: [/none]`), code: 123, stderr: []string{"no such file"}},
		"unschedulable": {manifest: oneJob("large", "", `args: [echo], resources: {requests: {cpu: 1000}}`), code: 122, stderr: []string{"cpu"}},
		"rejected by admission": {
			manifest: oneJob("class", "", `args: [echo]`) + "      priorityClassName: none\n", code: 120, stderr: []string{"no PriorityClass with name none"},
		},
		"streams": {
			manifest: oneJob("streams", "backoffLimit: 0", `args: [cat, /dev/stdin]`),
			args:     []string{"--stdin", "--raw"}, stdin: strings.NewReader("a\r\nb"), stdout: "a\r\nb",
		},
	})
}

// TestRunParallelJob runs a Job on a temporary node.
func TestRunParallelJob(t *testing.T) {
	t.Parallel()
	r := startRun(t, runDir(t), oneJob("parallel", "completions: 2, parallelism: 2", `args: [echo, hello]`))
	if got := r.code(t); got != 0 {
		t.Errorf("got exit code %d\n%s", got, r.errOut.String())
	}
	lines := strings.Split(r.out.String(), "/app] hello\n")
	if len(lines) != 3 || lines[0] == lines[1] || !strings.HasPrefix(lines[0], "[parallel-") || lines[2] != "" {
		t.Errorf("got %q, want one line from each of two pods", r.out.String())
	}
}
