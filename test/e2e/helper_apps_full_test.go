//go:build full

package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// waitForTrials waits until every edit has proved itself.
func (n *node) waitForTrials() {
	n.t.Helper()
	n.eventually("every edit has succeeded", func() error {
		for _, app := range n.report().Applications {
			if app.State != "Good" {
				return fmt.Errorf("got %+v", app)
			}
		}
		return nil
	})
}

// waitForCommit waits until the node has applied a commit of its repository.
func (n *node) waitForCommit(commit string) {
	n.t.Helper()
	n.eventually(n.name+" applies "+commit, func() error {
		sources := n.report().Sources
		i := slices.IndexFunc(sources, func(s control.Source) bool { return s.Repository != nil })
		if i < 0 {
			return errors.New("the node has no repository")
		}
		if applied := sources[i].Repository.Applied; applied == nil || applied.Name != commit {
			return fmt.Errorf("got %v: %s", applied, sources[i].Message)
		}
		return nil
	})
}

func (n *node) waitForRollouts(workloads ...string) {
	n.t.Helper()
	for _, w := range workloads {
		n.eventually("the rollout of "+w, func() error {
			_, err := n.tryKubectl("", "rollout", "status", w, "--timeout=5s")
			return err
		})
	}
}

// rollOut replaces the pods of a Deployment and waits until the old ones are gone.
func (n *node) rollOut(name string, replicas int) {
	n.t.Helper()
	n.kubectl("rollout", "restart", "deployment", name)
	n.kubectl("rollout", "status", "deployment", name)
	n.eventually("the old pods are gone", func() error {
		pods, err := n.podsOf(metav1.NamespaceDefault, "app="+name)
		if err == nil && len(pods) != replicas {
			err = fmt.Errorf("%d pods", len(pods))
		}
		return err
	})
}

func (n *node) awaitStrategy(deployment, want string) {
	n.t.Helper()
	n.awaitOutput("kubectl get deployment "+deployment+" -o jsonpath={.spec.strategy.type}", want)
}

// awaitReleased waits until the node no longer manages some objects, which must exist.
func (n *node) awaitReleased(objects ...string) {
	n.t.Helper()
	n.eventually("the objects are released", func() error {
		labels := n.kubectl(append([]string{"get", "--show-labels"}, objects...)...)
		if strings.Contains(labels, wellknown.ManifestLabel+"=") {
			return errors.New(labels)
		}
		return nil
	})
}

// writeTree writes files, and their directories, below dir.
func writeTree(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		writeFile(t, path, text)
	}
}

// chartOf packages a chart with the given files, and returns the path of its archive.
func (n *node) chartOf(name, version string, files map[string]string) string {
	n.t.Helper()
	source := n.t.TempDir()
	writeTree(n.t, source, files)
	writeFile(n.t, source+"/Chart.yaml", fmt.Sprintf("{apiVersion: v2, name: %s, version: %s}", name, version))
	return n.packageChart(source)
}

// repositoryOf returns a chart repository with one archive.
func (n *node) repositoryOf(archive string) http.Handler {
	n.t.Helper()
	n.holdfast("helm", "repo", "index", filepath.Dir(archive))
	return http.FileServer(http.Dir(filepath.Dir(archive)))
}

// awaitRelease waits until the last revision of a release has a status.
func (n *node) awaitRelease(name, status string) {
	n.t.Helper()
	n.awaitOutput("helm status "+name, "STATUS: "+status)
}
