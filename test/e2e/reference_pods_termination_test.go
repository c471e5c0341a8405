//go:build full

package e2e

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

// deaths are pods whose containers terminate in each way that the API distinguishes. All of their
// images are present on the node.
const deaths = `apiVersion: v1
kind: Pod
metadata: {name: oom, labels: {deaths: "yes"}}
spec:
  restartPolicy: Never
  containers:
  - {name: main, image: "holdfast.local/demo:latest", args: [burn, memory, 200Mi], resources: {limits: {memory: 24Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: oom-init, labels: {deaths: "yes"}}
spec:
  restartPolicy: Never
  initContainers:
  - {name: init, image: "holdfast.local/demo:latest", args: [burn, memory, 200Mi], resources: {limits: {memory: 24Mi}}}
  containers:
  - {name: main, image: "holdfast.local/demo:latest", args: [echo, never]}
---
apiVersion: v1
kind: Pod
metadata: {name: oom-sidecar, labels: {deaths: "yes"}}
spec:
  restartPolicy: Never
  initContainers:
  - name: side # lives until main runs, which starts only beside it
    image: %[1]s
    command: [sh, -c, 'until test -e /v/main; do sleep 0.1; done; test -e /v/once && touch /v/again; touch /v/once; x=x; while :; do x=$x$x; done']
    restartPolicy: Always
    resources: {limits: {memory: 24Mi}}
    volumeMounts: [{name: v, mountPath: /v}]
  containers:
  - name: main # lives until side has died
    image: %[1]s
    command: [sh, -c, 'touch /v/main; until test -e /v/again; do sleep 0.1; done']
    volumeMounts: [{name: v, mountPath: /v}]
  volumes: [{name: v, emptyDir: {}}]
---
apiVersion: v1
kind: Pod
metadata: {name: ends, labels: {deaths: "yes"}}
spec:
  restartPolicy: Never
  containers:
  - {name: code, image: "holdfast.local/demo:latest", args: [exit, "42"]}
  - {name: good, image: "holdfast.local/demo:latest", args: [write, /dev/termination-log, well done]}
  - {name: path, image: "holdfast.local/demo:latest", args: [write, /tmp/words, elsewhere], terminationMessagePath: /tmp/words}
  - {name: log, image: %[1]s, command: [sh, -c, 'echo first; echo last words >&2; exit 3'], terminationMessagePolicy: FallbackToLogsOnError}
  - {name: file-first, image: %[1]s, command: [sh, -c, 'echo log; echo -n file > /dev/termination-log; exit 3'], terminationMessagePolicy: FallbackToLogsOnError}
  - {name: log-good, image: %[1]s, command: [sh, -c, 'echo all is well'], terminationMessagePolicy: FallbackToLogsOnError}
  - {name: file-only, image: %[1]s, command: [sh, -c, 'echo a log; exit 3']}
  - {name: no-program, image: %[1]s, command: [/no/such/program]}
---
apiVersion: v1
kind: Pod
metadata: {name: signals, labels: {deaths: "yes"}}
spec:
  restartPolicy: Never
  shareProcessNamespace: true # process 1 of a namespace ignores signals from within
  containers:
  - {name: segv, image: %[1]s, command: [sh, -c, 'kill -SEGV $$$$']}
  - {name: kill, image: %[1]s, command: [sh, -c, 'kill -KILL $$$$']}
`

// A death is a container's termination as the API reports it.
type death struct {
	Code    int32
	Reason  string
	Message string
}

// TestDeaths checks the exit code, reason and message of containers that were OOM-killed, exited or
// were killed by a signal.
func TestDeaths(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.importBusybox()
	n.kubectlIn(fmt.Sprintf(deaths, busyboxImage), "create", "-f", "-")
	oom := death{137, "OOMKilled", ""}
	want := map[string]death{
		"oom/main":         oom,
		"oom-init/init":    oom,
		"oom-sidecar/side": oom,
		"oom-sidecar/main": {0, "Completed", ""},
		"ends/code":        {42, "Error", ""},
		"ends/good":        {0, "Completed", "well done\n"},
		"ends/path":        {0, "Completed", "elsewhere\n"},
		"signals/segv":     {139, "Error", ""},
		"signals/kill":     {137, "Error", ""},
		"ends/log":         {3, "Error", "first\nlast words\n"},
		"ends/file-first":  {3, "Error", "file"},
		"ends/log-good":    {0, "Completed", ""},
		"ends/file-only":   {3, "Error", ""},
		"ends/no-program":  {128, "StartError", "/no/such/program"},
	}
	got := map[string]death{}
	n.eventually("all pods have terminated", func() error {
		pods, err := n.podsOf(v1.NamespaceDefault, "deaths=yes")
		if err != nil {
			return err
		}
		clear(got)
		for i := range pods {
			p := &pods[i]
			if p.Status.Phase != v1.PodSucceeded && p.Status.Phase != v1.PodFailed {
				return fmt.Errorf("pod %s is %s", p.Name, p.Status.Phase)
			}
			for _, c := range append(p.Status.InitContainerStatuses, p.Status.ContainerStatuses...) {
				end := c.State.Terminated
				if c.Name == "side" && c.LastTerminationState.Terminated != nil { // the last instance may have been stopped
					end = c.LastTerminationState.Terminated
				}
				if end != nil {
					got[p.Name+"/"+c.Name] = death{end.ExitCode, end.Reason, end.Message}
				}
			}
		}
		if len(got) == 0 {
			return errors.New("no pods")
		}
		return nil
	})
	if end, ok := got["ends/no-program"]; ok && strings.Contains(end.Message, "/no/such/program") {
		end.Message = "/no/such/program" // the runtime's own message
		got["ends/no-program"] = end
	}
	if end, ok := got["ends/log"]; ok { // the two streams are read in any order
		end.Message = strings.Join(slices.Sorted(strings.Lines(end.Message)), "")
		got["ends/log"] = end
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("ends (-got +want):\n%s", diff)
	}
	for name, phase := range map[string]v1.PodPhase{
		"oom": v1.PodFailed, "oom-init": v1.PodFailed, "oom-sidecar": v1.PodSucceeded, "ends": v1.PodFailed, "signals": v1.PodFailed,
	} {
		if pod := n.pod(name); pod.Status.Phase != phase {
			t.Errorf("pod %s is %s, want %s", name, pod.Status.Phase, phase)
		}
	}

	series := regexp.MustCompile(`(?m)^container_oom_events_total\{container="main",.*pod="oom"\} 1$`)
	n.eventually("the count of OOM kills outlives the cgroup", func() error {
		data, err := n.raw("/metrics/cadvisor")
		if err == nil && !series.Match(data) {
			err = fmt.Errorf("no match for %s", series)
		}
		return err
	})
}
