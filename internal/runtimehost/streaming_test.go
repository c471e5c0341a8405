package runtimehost

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestContainerdIsReplacedOnlyWithItsStreamingCertificate(t *testing.T) {
	c := sampleConfig()
	c.RootDir, c.RunDir, c.RuntimeDir = filepath.Join(t.TempDir(), "root"), filepath.Join(t.TempDir(), "run"), t.TempDir()
	c.StreamingTLS = true
	testkit.Must(t, os.WriteFile(c.binary("containerd"), nil, 0o755))
	write := func() string {
		t.Helper()
		hash, err := c.write()
		testkit.Must(t, err)
		return hash
	}

	first := write()
	if again := write(); again != first {
		t.Error("a second start replaces containerd")
	}
	testkit.Must(t, os.Truncate(c.streamingPairFile(), 10))
	if repaired := write(); repaired == first {
		t.Error("containerd keeps running with a certificate that the kubelet no longer has")
	}
}
