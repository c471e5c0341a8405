//go:build full

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// An appendOnlyServer speaks restic's REST protocol, and like "rest-server --append-only" deletes only locks.
type appendOnlyServer struct {
	mu    sync.Mutex
	files map[string][]byte
}

func (s *appendOnlyServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the client has disconnected
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	path := r.URL.Path
	content, exists := s.files[path]
	switch {
	case r.Method == http.MethodPost && !exists:
		s.files[path] = body
	case r.Method == http.MethodDelete && strings.HasPrefix(path, "/locks/"):
		delete(s.files, path)
	case r.Method == http.MethodPost, r.Method == http.MethodDelete:
		w.WriteHeader(http.StatusForbidden)
	case strings.HasSuffix(path, "/"):
		list := []map[string]any{}
		for name, content := range s.files {
			if name, ok := strings.CutPrefix(name, path); ok {
				list = append(list, map[string]any{"name": name, "size": len(content)})
			}
		}
		w.Header().Set("Content-Type", "application/vnd.x.restic.rest.v2")
		_ = json.NewEncoder(w).Encode(list) // restic reports a short response
	case exists:
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

// TestScheduledBackupsByFilesystem backs up a claim on each filesystem that is read in a way of its own,
// to a repository that permits no deletion.
func TestScheduledBackupsByFilesystem(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4", "mkfs.xfs", "mkfs.btrfs", "btrfs")
	pools := map[string]string{}
	classes := ""
	for fsType, size := range map[string]int64{"btrfs": 1 << 30, "xfs": 1 << 30, "ext4": 40 << 20} {
		device := testenv.LoopDevice(t, size)
		pools[fsType] = t.TempDir()
		disktest.Mkfs(t, fsType, device)
		disktest.Mount(t, device, pools[fsType], fsType)
		classes += fmt.Sprintf("%s: {hostDir: %s}, ", fsType, pools[fsType])
	}
	disktest.Run(t, "btrfs", "quota", "enable", pools["btrfs"])
	disktest.Run(t, "btrfs", "quota", "rescan", "-w", pools["btrfs"])
	password := filepath.Join(t.TempDir(), "password")
	writeFile(t, password, "correct horse")
	n := newIsolatedHost(t).startNode(t, "disks: {directoryClassMap: {"+classes+"}}", fmt.Sprintf(
		`backups: {repository: "rest:http://127.0.0.1:8000/", passwordFile: %s, schedule: "@every 8760h", retention: {last: 1}}`, password))
	netns("/run/netns/"+n.netns).serveOn(t, "127.0.0.1:8000", &appendOnlyServer{files: map[string][]byte{}})
	for name := range pools {
		n.write(name+".yaml", claimAndPod(name, "30Mi", "storageClassName: "+name))
	}
	data := map[string]string{}
	for name := range pools {
		n.running(name + "-edge-1")
		data[name] = n.disk("default/"+name, lifecycle.StateBound).Path
		n.mustShell("cd " + data[name] + "; echo first >note; head -c 1M /dev/urandom >unchanged")
	}
	n.holdfast("backup", "--now")

	want := map[string]string{}
	for name, dir := range data {
		writeFile(t, filepath.Join(dir, "note"), "second")
		want[name] = n.fingerprint(dir)
	}
	n.wantOutput(n.holdfast("backup", "--now"), "default/btrfs: reading a btrfs snapshot", "default/xfs: its pods are frozen")

	// The changed files of the small disk do not fit on it twice.
	n.mustShell("head -c 20M /dev/urandom >" + data["ext4"] + "/large")
	out, err := n.try("backup", "--now")
	if err == nil || strings.Contains(out, "default/ext4: its pods are frozen") {
		t.Errorf("got %v, want a failure without a freeze:\n%s", err, out)
	}
	n.wantOutput(out, "it lacks default/ext4: there is no space", "holdfast.dev/backup=live", "backups.appendOnly")
	n.wantBackupProblems(health.BackupIncomplete, health.BackupRetentionFailed)

	n.holdfast("down")
	for _, dir := range data {
		n.mustShell("rm " + dir + "/*")
	}
	n.holdfast("restore", "--latest")
	for name, dir := range data {
		if got := n.fingerprint(dir); got != want[name] {
			t.Errorf("%s has\n%s\nwant\n%s", name, got, want[name])
		}
		if left := glob(t, pools[name]+"/.backup-*"); len(left) > 0 {
			t.Errorf("scratch directories are left: %q", left)
		}
	}
	n.up()
}
