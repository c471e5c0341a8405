package runtimehost

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestRepairPorts(t *testing.T) {
	testenv.Need(t, "root", "ip")
	testenv.EnterNewNetNS(t)
	ip := func(commands ...string) {
		t.Helper()
		for _, command := range commands {
			if out, err := exec.CommandContext(t.Context(), "ip", strings.Fields(command)...).CombinedOutput(); err != nil {
				t.Fatalf("ip %s: %v: %s", command, err, out)
			}
		}
	}
	link := func(name string) *netlink.LinkAttrs {
		t.Helper()
		l, err := netlink.LinkByName(name)
		testkit.Must(t, err)
		return l.Attrs()
	}

	r := networkReconciler{cfg: Config{RunDir: t.TempDir(), Bridge: "hf-test", Log: slog.New(slog.DiscardHandler)}, net: podnet.Net{Bridge: "hf-test"}}
	ip("netns add ports", "link add hf-test type bridge", "link add lan type bridge", "link add foreign type veth peer name peer",
		"link add port master hf-test type veth peer name eth0 netns ports")
	t.Cleanup(func() {
		testkit.Must(t, unix.Unmount("/run/netns/ports", unix.MNT_DETACH))
		testkit.Must(t, os.Remove("/run/netns/ports"))
	})
	testkit.Must(t, os.MkdirAll(r.cfg.criState("netns"), 0o755))
	testkit.Must(t, os.Symlink("/run/netns/ports", filepath.Join(r.cfg.criState("netns"), "pod")))

	for _, step := range []struct {
		name        string
		commands    []string
		detachments int
	}{
		{"nothing has changed", nil, 0},
		{"the pod is being set up", []string{"link set port nomaster"}, 0},
		{"the pod is detached", []string{"-n ports address add 10.77.0.2/24 dev eth0", "link set port nomaster"}, 1},
		{"the bridge is replaced", []string{"link delete hf-test", "link add hf-test type bridge"}, 1},
		{"the pod is moved to another bridge", []string{"link set port master lan"}, 2},
	} {
		ip(step.commands...)
		testkit.Must(t, r.repairPorts(0))
		if link("port").MasterIndex != link("hf-test").Index {
			t.Errorf("%s: the pod is not on the bridge", step.name)
		}
		if link("foreign").MasterIndex != 0 {
			t.Errorf("%s: the interface of other software was attached", step.name)
		}
		if got := r.detachments.count; got != step.detachments {
			t.Errorf("%s: got %d detachments, want %d", step.name, got, step.detachments)
		}
	}
}

func TestDetachments(t *testing.T) {
	type step struct {
		after    time.Duration
		detached bool
		manager  string
	}
	for name, tc := range map[string]struct {
		steps []step
		want  string // the cause in the problem, or "" for no problem
	}{
		"once":                       {[]step{{0, true, "networkd"}}, ""},
		"at each restart":            {[]step{{0, true, "networkd"}, {time.Hour, true, "networkd"}, {time.Hour, false, "networkd"}}, "networkd"},
		"seen during a restart":      {[]step{{0, true, "networkd"}, {time.Minute, false, ""}, {0, true, "networkd"}}, "networkd"},
		"the remedy is applied":      {[]step{{0, true, "networkd"}, {0, true, "networkd"}, {0, false, ""}}, ""},
		"an unknown process":         {[]step{{0, true, ""}, {time.Minute, true, ""}, {time.Minute, false, ""}}, "another process"},
		"the unknown process is off": {[]step{{0, true, ""}, {time.Minute, true, ""}, {detachmentMemory, false, ""}}, ""},
	} {
		var d detachments
		now := time.Now()
		for _, s := range tc.steps {
			now = now.Add(s.after)
			if s.detached {
				d.add(now)
			}
			d.observe(podnet.Manager{Name: s.manager}, now)
		}
		got := ""
		for _, p := range d.problems("hf-test") {
			got, _, _ = strings.Cut(p.Message, " keeps detaching")
		}
		if got != tc.want {
			t.Errorf("%s: got the cause %q, want %q", name, got, tc.want)
		}
	}
}
