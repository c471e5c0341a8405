package kubeletconfig

import (
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestDropInsAsSaved(t *testing.T) {
	for form, text := range testkit.Pasted(head + "maxPods: 42\nclusterDomain: example.com\n") {
		for _, strict := range []bool{false, true} {
			dir := t.TempDir()
			file := write(t, filepath.Join(dir, "config.yaml"), head+"maxPods: 7\npodsPerCore: 3\n")
			write(t, filepath.Join(dir, "10-pods.conf"), text)
			l, err := Load(Sources{File: file, Dir: dir, Strict: strict})
			if k := l.Kubelet; err != nil || k.MaxPods != 42 || k.ClusterDomain != "example.com" || k.PodsPerCore != 3 {
				t.Errorf("%s, strict=%t: got maxPods %d, clusterDomain %q, podsPerCore %d, %v", form, strict, k.MaxPods, k.ClusterDomain, k.PodsPerCore, err)
			}
		}
	}
}
