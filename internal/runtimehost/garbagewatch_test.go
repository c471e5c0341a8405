//go:build full

package runtimehost

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestRemovalDuringCollection removes a container while containerd deletes the many files of another.
func TestRemovalDuringCollection(t *testing.T) {
	cfg := testConfig(t, "overlooked")
	h := New(cfg)
	h.reapPeriod = time.Second
	defer start(t, h)()
	n := dialAsKubelet(t, h)
	sandbox, _, _ := n.pod("web", nil, "serve")
	create := func(name string) (id, layer string) {
		pattern := filepath.Join(string(cfg.store()), "*."+snapshotter, "snapshots", "*")
		before, _ := filepath.Glob(pattern) // The pattern is valid.
		id = n.create(t, sandbox, n.podConfig("web"), name, "serve")
		after, _ := filepath.Glob(pattern)
		return id, slices.DeleteFunc(after, func(dir string) bool { return slices.Contains(before, dir) })[0]
	}
	remove := func(id string) {
		_, err := n.RemoveContainer(t.Context(), &runtimeapi.RemoveContainerRequest{ContainerId: id})
		testkit.Must(t, err)
	}
	large, largeLayer := create("large")
	small, smallLayer := create("small")
	files := filepath.Join(largeLayer, "fs")
	for i := range 10000 {
		testkit.Must(t, os.Mkdir(filepath.Join(files, fmt.Sprint(i)), 0o700))
	}
	full, err := os.Stat(files)
	testkit.Must(t, err)

	remove(large)
	testkit.Until(t, "the collection has begun", func() bool {
		now, err := os.Stat(files)
		return err != nil || !now.ModTime().Equal(full.ModTime())
	})
	remove(small)
	testkit.Until(t, "both layers are gone", func() bool { return missing(largeLayer) && missing(smallLayer) })
}
