//go:build full

package backupmodel

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// lastRelease writes its backup file of the generated host.
var lastRelease = source{name: "v0.12.0", hasVolumes: true, isOld: true, backUp: func(h *host) command {
	binary, err := filepath.Abs(filepath.Join("../../bin/tools", h.source.name, "holdfast"))
	h.must(err)
	return backUpToFile(h, binary)
}}

func TestStoppedNodeWithLastRelease(t *testing.T) {
	t.Parallel()
	forEachHost(t, []source{lastRelease}, 5, testStoppedNode)
}

// TestRunningNode is TestStoppedNode with a real node, and with the restores of applications.
func TestRunningNode(t *testing.T) {
	forEachHost(t, append(slices.Clone(sources), lastRelease), 1, func(h *host) {
		n := newRunningNode(h)
		backup, saved := h.backUp()
		for _, step := range []func(command, tree){n.restoreApplications, h.restoreClaims, h.restoreNode, h.restoreHost} {
			if step(backup, saved); h.t.Failed() {
				return
			}
		}
	})
}

// A runningNode is "holdfast up", in a network namespace that belongs to the test's goroutine.
type runningNode struct{ *host }

func newRunningNode(h *host) runningNode {
	testenv.Need(h.t, "ip")
	testenv.EnterNewNetNS(h.t)
	disktest.Run(h.t, "ip", "link", "set", "lo", "up")
	bundled, err := filepath.Abs("../../bin/runtime") // The stopped nodes have changed this variable.
	h.must(err)
	h.env = []string{"HOLDFAST_RUNTIME_DIR=" + bundled}

	// The DNS server and the pods do not run as root, so they cannot enter the test's own directory.
	dir, err := os.MkdirTemp("", "model-")
	h.must(err)
	h.t.Cleanup(func() { h.must(os.RemoveAll(dir)) })
	h.must(os.Chmod(dir, 0o755))
	dir = fspath.Real(dir)
	device := testenv.LoopDevice(h.t, 8<<30)
	h.format(device)
	disktest.Mount(h.t, device, dir+"/host", "ext4")

	n := runningNode{h}
	h.node = n
	h.generate(dir + "/host")
	h.t.Cleanup(n.uninstall)
	h.holdfast("up", "--detach", "--config", n.configure(dir))
	return n
}

// configure writes the node's configuration to a directory that outlasts the host, and returns its file.
func (n runningNode) configure(dir string) string {
	testkit.WriteFile(n.t, dir+"/resolv.conf", "nameserver 127.0.0.1\n")
	n.must(os.WriteFile(dir+"/password", []byte("example"), 0o600))
	settings := map[string]any{
		"apiVersion": nodeconfig.APIVersion, "kind": nodeconfig.Kind, "nodeName": "edge-1", "manifestDir": n.manifests, "standardPaths": false,
		"oneWriter": false, // All pods run one program, so each would count as a copy of the others.
		"kubelet":   map[string]any{"resolvConf": dir + "/resolv.conf"},
		"backups":   map[string]any{"repository": dir + "/repository", "passwordFile": dir + "/password", "schedule": "@every 8760h", "paths": n.pathModes},
	}
	text, err := json.Marshal(settings)
	n.must(err)
	testkit.WriteFile(n.t, dir+"/config.yaml", string(text))
	return dir + "/config.yaml"
}

func (n runningNode) deploy(apps []*app) {
	for _, a := range apps {
		n.awaitDemo(a, "running\n", "echo", "running")
		for name, dir := range a.claims {
			if dir == "" {
				query := fmt.Sprintf(`jsonpath={.items[?(@.spec.claimRef.name==%q)].spec.local.path}`, name)
				n.bind(name, strings.TrimSpace(n.holdfast("kubectl", "get", "pv", "-o", query)))
			}
		}
		if a.isStopped {
			n.holdfast("stop", a.name)
		}
	}
}

// awaitDemo runs the demo program in the pod of an application until it prints a text.
func (n runningNode) awaitDemo(a *app, want string, args ...string) {
	n.t.Helper()
	args = append([]string{"kubectl", "exec", "deployment/" + a.name, "--", "/demo"}, args...)
	err := testkit.Poll(testkit.Timeout, func() error {
		stdout, stderr, err := n.run(command{args: args})
		switch {
		case err != nil:
			return fmt.Errorf("%w: %s", err, stderr)
		case stdout != want:
			return fmt.Errorf("got %q, want %q", stdout, want)
		default:
			return nil
		}
	})
	if err != nil {
		status, _, _ := n.run(command{args: []string{"status"}})
		n.t.Fatalf("%s: %v\n%s", strings.Join(args, " "), err, status)
	}
}

func (n runningNode) down() { n.holdfast("down") }

func (n runningNode) uninstall() {
	if _, err := os.Stat(n.root + "/instance.json"); err == nil {
		n.holdfast("uninstall", "--yes")
	}
}

func (n runningNode) start(output string) {
	n.mustRun(command{program: "sh", args: []string{"-c", n.startCommand(output)}})
	n.podsSeeTheHost()
}

func (n runningNode) recoverFromKill() {
	n.holdfast("up", "--detach")
	n.podsSeeTheHost()
	n.down()
}

// podsSeeTheHost checks that each application with a manifest and data runs, without a command of the owner, and
// that its user reads the same files as the host has.
func (n runningNode) podsSeeTheHost() {
	for _, a := range n.apps {
		waitsForData := slices.ContainsFunc(a.mounts, func(m mount) bool {
			return !exists(m.path) || n.isOnNewDisk(m.item) && !m.isFile && !exists(m.path+"/latest")
		})
		if a.manifest == nil || a.isStopped || !exists(a.manifest.path) || waitsForData {
			continue
		}
		n.awaitDemo(a, "running\n", "echo", "running")
		for i, m := range a.mounts {
			name := "/latest"
			if m.isFile {
				name = ""
			}
			if content, err := os.ReadFile(m.path + name); err == nil {
				n.awaitDemo(a, string(content), "cat", fmt.Sprint("/v", i, name))
			}
		}
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// restoreApplications restores each application that shares a volume with another, and some of the others.
func (n runningNode) restoreApplications(backup command, saved tree) {
	for _, a := range n.apps {
		r := &restore{host: n.host, title: "restore --application " + a.name, saved: saved, overwrites: true}
		r.rule = r.ofApplication(a)
		hasOwnData := slices.ContainsFunc(n.items, func(it *item) bool { return r.inBackup(it) && r.rule(it) == restored })
		hasPeer := slices.ContainsFunc(n.apps, func(b *app) bool { return b.name == a.name+"-peer" || a.name == b.name+"-peer" })
		if !n.source.hasVolumes || !hasOwnData || !hasPeer && !n.chance(0.2) {
			continue
		}

		n.writeAll()
		r.before = n.scan()
		output := r.execute(backup.with("--overwrite", "--application", a.name))
		r.check(output)
		r.namesOtherWriters(a, output)
		if n.chance(0.3) {
			r.undo()
		}
	}
	n.podsSeeTheHost()
}
