package preflight

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

func write(t *testing.T, dir, path string) {
	t.Helper()
	file := filepath.Join(dir, path)
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte("{}"), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestLockRootDir(t *testing.T) {
	for name, test := range map[string]struct {
		files []string
		mark  string // empty: none
		want  error  // nil if the lock succeeds
		says  string
	}{
		"empty":               {},
		"what kubeadm writes": {files: []string{"config.yaml", "kubeadm-flags.env", "pki/kubelet.crt", "instance-config.yaml"}},
		"an upstream kubelet's": {files: []string{
			"cpu_manager_state", "memory_manager_state", "device-plugins/kubelet_internal_checkpoint", "pod-resources/kubelet.sock",
			"pods/1234/volumes/kubernetes.io~empty-dir/cache/file", "pods/1234/volumes/kubernetes.io~csi/pv/vol_data.json",
		}},
		"an iSCSI volume": {files: []string{"pods/1234/volumes/kubernetes.io~iscsi/pv/file"}, want: ErrUpstream, says: "volume pv of the pod with UID 1234 is of kind kubernetes.io/iscsi"},
		"Holdfast's":      {files: []string{"pods/1234/etc-hosts", "plugins_registry/x.sock"}, mark: `{"version":1}`},
		"Holdfast's, then a Fibre Channel device": {files: []string{"pods/1234/volumeDevices/kubernetes.io~fc/pv"}, mark: `{"version":1}`, want: ErrUpstream, says: "kubernetes.io/fc"},
		"a newer one's": {mark: `{"version":2}`, want: statefile.ErrNewer, says: "use that newer version"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for _, file := range test.files {
				write(t, dir, file)
			}
			if test.mark != "" {
				if err := os.WriteFile(filepath.Join(dir, markFile), []byte(test.mark), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if err := CheckRootDir(dir); !errors.Is(err, test.want) {
				t.Errorf("Check: %v, want %v", err, test.want)
			}
			release, err := LockRootDir(t.Context(), dir)
			if !errors.Is(err, test.want) {
				t.Fatalf("got %v, want %v", err, test.want)
			}
			if test.want != nil {
				if !strings.Contains(err.Error(), test.says) || !strings.Contains(err.Error(), dir) {
					t.Errorf("%v: want %q and the directory in it", err, test.says)
				}
				_, err := os.Stat(filepath.Join(dir, markFile))
				if marked := err == nil; marked != (test.mark != "") {
					t.Errorf("marked: %v", marked)
				}
				return
			}
			_, err = LockRootDir(t.Context(), dir)
			if !errors.Is(err, ErrRunning) || !strings.Contains(err.Error(), fmt.Sprintf("process %d:", os.Getpid())) {
				t.Errorf("taken twice: %v", err)
			}
			if err := release(); err != nil {
				t.Fatal(err)
			}
			write(t, dir, "pods/1234/etc-hosts") // written by Holdfast
			release, err = LockRootDir(t.Context(), dir)
			if err != nil {
				t.Fatalf("a second start: %v", err)
			}
			if err := release(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestUpstreamStillRuns(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "pod-resources/other")
	l, err := net.Listen("unix", filepath.Join(dir, "pod-resources", "kubelet.sock"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	if _, err := LockRootDir(t.Context(), dir); !errors.Is(err, ErrRunning) || !strings.Contains(err.Error(), "stop the upstream kubelet") {
		t.Errorf("got %v, want %v", err, ErrRunning)
	}
}

func TestDamagedMark(t *testing.T) {
	for _, content := range []string{"", "{", "{}", `{"version":"1"}`, "\x00"} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, markFile), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
		if _, err := LockRootDir(t.Context(), dir); err == nil || !strings.Contains(err.Error(), "is damaged") {
			t.Errorf("mark %q: %v", content, err)
		}
	}
}

func TestMissingDir(t *testing.T) {
	if _, err := LockRootDir(t.Context(), filepath.Join(t.TempDir(), "none")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v", err)
	}
}

func FuzzMark(f *testing.F) {
	f.Add([]byte(`{"version":1}`))
	f.Add([]byte(`{"version":99}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		err := readMark("mark", data)
		if err == nil && !strings.Contains(string(data), "1") {
			t.Errorf("%q was taken for version 1", data)
		}
	})
}
