package holdfastcmd

import (
	"os"
	"os/exec"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/version"
)

// TestKubeletVersion pins the output that kubeadm parses. It runs in a subprocess.
func TestKubeletVersion(t *testing.T) {
	if os.Getenv("KUBELET_VERSION") != "" {
		os.Exit(Run(t.Context(), []string{"/usr/bin/kubelet", "--version"}))
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestKubeletVersion$")
	cmd.Env = append(os.Environ(), "KUBELET_VERSION=1")
	out, err := cmd.Output()
	if got, want := string(out), "Kubernetes "+version.Kubernetes+"\n"; err != nil || got != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}
