package kubeletconfig

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestSuspiciousSizeInEveryEncoding(t *testing.T) {
	const text = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\ncontainerLogMaxSize: 10m\n"
	file := filepath.Join(t.TempDir(), "config.yaml")
	for form, text := range testkit.Pasted(text) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		l, err := Load(Sources{File: file})
		if err != nil || l.Kubelet.ContainerLogMaxSize != "10m" || !strings.Contains(fmt.Sprint(l.Warnings()), "write 10Mi") {
			t.Errorf("%s: got %v and the warnings %q", form, err, l.Warnings())
		}
	}
}
