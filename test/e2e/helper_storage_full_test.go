//go:build full

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func (n *node) createClaim(name, more string) {
	n.t.Helper()
	claim, _, _ := strings.Cut(claimAndPod(name, "12Mi", more), "---")
	n.kubectlIn(claim, "create", "-f", "-")
}

// startOn applies a claim of a class with its pod, and waits for the pod.
func (n *node) startOn(class, name string) {
	n.t.Helper()
	n.kubectlIn(claimAndPod(name, "4Mi", "storageClassName: "+class), "apply", "-f", "-")
	n.running(name)
}

func (n *node) putNote(pod, text string) {
	n.t.Helper()
	n.kubectl("exec", pod, "--", "/demo", "write", "/data/note", text)
}

// readsNote waits until a pod responds, and checks its file /data/note.
func (n *node) readsNote(pod, want string) {
	n.t.Helper()
	n.eventually("pod "+pod+" responds", func() error {
		if out, err := n.tryKubectl("", "exec", pod, "--", "/demo", "echo"); err != nil {
			return errors.New(out)
		}
		return nil
	})
	if got := n.demo(pod, "cat", "/data/note"); got != want+"\n" {
		n.t.Errorf("pod %s reads %q, want %q", pod, got, want)
	}
}

func (n *node) wantNote(pod, text string) {
	n.t.Helper()
	n.eventually(pod+" reads "+text, func() error {
		out, _ := n.tryKubectl("", "exec", pod, "--", "/demo", "cat", "/data/note")
		return containsAll(out, text)
	})
}

// awaitNote waits until a Deployment reads the file /data/note.
func (n *node) awaitNote(namespace, deployment string) {
	n.t.Helper()
	n.awaitOutput("kubectl -n "+namespace+" exec deployment/"+deployment+" -- /demo cat /data/note", "precious")
}

func (n *node) noteOf(claim string) string {
	n.t.Helper()
	return n.mustShell("holdfast volume export " + claim + " 2>/dev/null | tar -xO ./note")
}

// copyData runs the command with which the remedy of a held edit moves the data.
func (n *node) copyData(object string) {
	n.t.Helper()
	n.mustShell(n.moveCommand(object))
}

func (n *node) moveCommand(object string) string {
	n.t.Helper()
	remedy := string(n.awaitProblem(health.ManifestNotApplied, object).Hint)
	match := regexp.MustCompile(`"([^"]* --move-data[^"]*)"`).FindStringSubmatch(remedy)
	if match == nil {
		n.t.Fatalf("the remedy %q moves nothing", remedy)
	}
	return match[1]
}

func (n *node) wantNothingLeftBehind(object string) {
	n.t.Helper()
	if p, err := n.problemOf(health.DataLeftBehind, object); err == nil {
		n.t.Errorf("got the warning %s, want none", p)
	}
}

// smallDisk returns a directory on a separate ext4 filesystem. It is unmounted when the test ends,
// after the node is removed.
func smallDisk(t *testing.T, size int64) string {
	t.Helper()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	dir, err := os.MkdirTemp("", "holdfast-e2e-") //nolint:usetesting // it is a mount point until after the node's own clean-up
	if err != nil {
		t.Fatal(err)
	}
	image := filepath.Join(t.TempDir(), "disk")
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, size)); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"mkfs.ext4", "-q", "-m", "0", image}, {"mount", "-o", "loop", image, dir}} {
		if out, err := run(t, "", args[0], args[1:]...); err != nil {
			t.Fatalf("%s: %v: %s", args[0], err, out)
		}
	}
	t.Cleanup(func() {
		if err := errors.Join(syscall.Unmount(dir, 0), os.Remove(dir)); err != nil {
			t.Errorf("remove the disk: %v", err)
		}
	})
	return dir
}

// fill fills a disk completely and returns a function that frees the space.
func fill(t *testing.T, dir string) (free func()) {
	t.Helper()
	path := filepath.Join(dir, "full")
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{1 << 20, 4 << 10, 1} {
		block := make([]byte, size)
		for err = nil; err == nil; {
			_, err = f.Write(block)
		}
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatal(err)
		}
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
}
