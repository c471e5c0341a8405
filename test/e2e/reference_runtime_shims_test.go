//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/faults/hang"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestShimIsKilled checks that exactly the pods of a killed shim restart, with and without sharing.
func TestShimIsKilled(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.up()
	before := map[string]string{}
	add := func(pods ...string) {
		for _, pod := range pods {
			n.write(pod+".yaml", servePod(pod))
		}
		for _, pod := range pods {
			before[pod] = containers(n.running(pod + "-edge-1"))
		}
	}
	restarts := func(pods ...string) {
		for _, pod := range pods {
			n.eventually(pod+" starts again", func() error {
				if got := containers(n.pod(pod + "-edge-1")); got == before[pod] {
					return errors.New(got)
				}
				return nil
			})
			n.running(pod + "-edge-1")
			delete(before, pod)
		}
		for pod, want := range before {
			if got := containers(n.running(pod + "-edge-1")); got != want {
				t.Errorf("%s restarted:\n%swant\n%s", pod, got, want)
			}
		}
	}
	add("shared-1", "shared-2")

	config := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(config, []byte("apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\npodsPerShim: 1\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	kill(t, n.report().PID)
	n.flags = []string{"--config", config}
	n.up()
	add("alone-1", "alone-2")

	kill(t, n.shim("alone-1"))
	restarts("alone-1")
	kill(t, n.shim("shared-1"))
	restarts("shared-1", "shared-2")
}

// TestNoProcessOutlivesItsContainer checks that a background process ends with its container or its shim, also in a
// PID namespace that remains. A second container keeps the kubelet from cleaning up the pod after the exit.
func TestNoProcessOutlivesItsContainer(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.up()
	n.importBusybox()
	out := t.TempDir()
	namespaces := map[string]string{"own": "hostPID: false", "shared": "shareProcessNamespace: true", "host": "hostPID: true"}
	for name, field := range namespaces {
		for _, pod := range []string{name + "-exits", name + "-stays"} {
			n.write(pod+".yaml", fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %[1]s}
spec:
  %[2]s
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: %[3]s
      command: [sh, -c, 'sh -c "sleep 3600; true" "$MARK/$HOSTNAME" & until test -e /out/%[1]s; do sleep 0.5; done']
      env: [{name: MARK, value: %[4]s}]
      volumeMounts: [{name: out, mountPath: /out}]
    - {name: other, image: %[3]s, command: [sleep, "3600"]}
  volumes: [{name: out, hostPath: {path: %[4]s}}]
`, pod, field, busyboxImage, out))
		}
	}
	// hasChild reports whether a process has the argument that marks the background process of a pod.
	hasChild := func(pod string) bool {
		files, _ := filepath.Glob("/proc/[0-9]*/cmdline") // The pattern is valid.
		return slices.ContainsFunc(files, func(file string) bool {
			args, _ := os.ReadFile(file) // The process may have exited.
			return strings.Contains(string(args), filepath.Join(out, pod+"-edge-1"))
		})
	}
	for name := range namespaces {
		for _, pod := range []string{name + "-exits", name + "-stays"} {
			n.running(pod + "-edge-1")
			testkit.Until(t, pod+" has a background process", func() bool { return hasChild(pod) })
		}
	}

	for name := range namespaces {
		pod := name + "-exits"
		testkit.Must(t, os.WriteFile(filepath.Join(out, pod), nil, 0o644))
		testkit.Until(t, "the background process of "+pod+" is gone", func() bool { return !hasChild(pod) })
	}

	kill(t, n.shim("own-stays")) // All pods share this shim.
	for name := range namespaces {
		pod := name + "-stays"
		testkit.Until(t, "the background process of "+pod+" is gone", func() bool { return !hasChild(pod) })
	}
}

// addTrapPod starts a static pod that creates the file out/POD.stopped a second after SIGUSR1, its
// stop signal. It runs onSignal first.
func addTrapPod(n *node, out, pod string, sharePIDs bool, onSignal string) {
	n.t.Helper()
	n.write(pod+".yaml", fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %[1]s}
spec:
  os: {name: linux}
  shareProcessNamespace: %[4]t
  terminationGracePeriodSeconds: 200
  containers:
    - name: main
      image: %[2]s
      command: [sh, -c, 'trap "%[5]s; sleep 1; touch /out/%[1]s.stopped; exit 0" USR1; touch /out/%[1]s.began; while :; do sleep 0.1; done']
      lifecycle: {stopSignal: SIGUSR1}
      volumeMounts: [{name: out, mountPath: /out}]
  volumes: [{name: out, hostPath: {path: %[3]s}}]
`, pod, busyboxImage, out, sharePIDs, onSignal))
	n.running(pod + "-edge-1")
	awaitFile(n, filepath.Join(out, pod+".began"))
}

func awaitFile(n *node, path string) {
	n.t.Helper()
	n.eventually(path+" exists", func() error {
		_, err := os.Stat(path)
		return err
	})
}

// TestHungShimIsReplaced checks that a hung shim is reported, and replaced once it blocks a deletion.
func TestHungShimIsReplaced(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	n.importBusybox()
	out := t.TempDir()
	addTrapPod(n, out, "deleted", false, "true")
	addTrapPod(n, out, "bystander", false, "true")
	before := containers(n.running("bystander-edge-1"))
	hang.Process(t, n.shim("deleted"))
	reported := func() bool {
		return slices.ContainsFunc(n.report().Problems, func(p health.Problem) bool {
			return p.Code == health.ShimHung && strings.Contains(p.Message, "default/bystander-edge-1")
		})
	}
	testkit.Until(t, "the shim is reported", reported)

	n.remove("deleted.yaml")
	awaitFile(n, filepath.Join(out, "deleted.stopped"))
	awaitFile(n, filepath.Join(out, "bystander.stopped"))
	n.eventually("one pod is deleted and the other restarts", func() error {
		if got := containers(n.running("bystander-edge-1")); got == before || n.pod("deleted-edge-1") != nil {
			return errors.New(got)
		}
		return nil
	})
	if reported() {
		t.Error("the shim is still reported")
	}
}

// TestDownWithHungShim checks that down succeeds, and that every container gets its stop signal, whether
// its shim responds, hangs before down, or hangs later.
func TestDownWithHungShim(t *testing.T) {
	t.Parallel()
	out := t.TempDir() // outlives the node, because a pod needs it to stop
	n := newIsolatedHost(t).startNode(t, "podsPerShim: 2")
	n.importBusybox()
	addTrapPod(n, out, "stuck-1", false, "true")
	addTrapPod(n, out, "stuck-2", true, "true")
	addTrapPod(n, out, "late", false, "touch /out/signalled; until test -e /out/hung; do sleep 0.1; done")
	addTrapPod(n, out, "beside", false, "true")
	addTrapPod(n, out, "healthy", false, "true")
	late := n.shim("late")
	hang.Process(t, n.shim("stuck-1"))

	var output string
	var err error
	var down sync.WaitGroup
	defer down.Wait()
	down.Go(func() { output, err = n.try("down") })
	awaitFile(n, filepath.Join(out, "signalled"))
	hang.Process(t, late)
	if err := os.WriteFile(filepath.Join(out, "hung"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	down.Wait()
	if err := errors.Join(err, containsAll(output, "a shim is not responding", "default/late-edge-1", "default/stuck-1-edge-1")); err != nil {
		t.Errorf("%v\n%s", err, output)
	}
	pods := []string{"stuck-1", "stuck-2", "late", "beside", "healthy"}
	for _, pod := range pods {
		if _, err := os.Stat(filepath.Join(out, pod+".stopped")); err != nil {
			t.Errorf("%s was not stopped gracefully: %v", pod, err)
		}
		if err := os.Remove(filepath.Join(out, pod+".began")); err != nil {
			t.Fatal(err)
		}
	}
	n.up()
	for _, pod := range pods {
		awaitFile(n, filepath.Join(out, pod+".began"))
	}
}
