//go:build full

package e2e

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/podman"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A nestedNode is a node on a booted host or in a container, which only a shell there can reach.
type nestedNode struct {
	t  *testing.T
	sh func(command string) (string, error)
}

// warnings returns the current warnings with a code and a field.
func (n nestedNode) warnings(code health.Code, field string) ([]health.Problem, error) {
	out, errStatus := n.sh("holdfast status -o json")
	var r control.Report
	if err := errors.Join(errStatus, json.Unmarshal([]byte(out), &r)); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(r.Warnings, func(p health.Problem) bool { return p.Code != code || p.Field != field }), nil
}

// awaitWarnings waits until the node has no errors, and a number of such warnings.
func (n nestedNode) awaitWarnings(code health.Code, field string, count int) (found []health.Problem) {
	n.t.Helper()
	if err := await(func() (err error) {
		if found, err = n.warnings(code, field); err == nil && len(found) != count {
			return fmt.Errorf("got %v, want %d of %s", found, count, code)
		}
		return err
	}); err != nil {
		n.t.Fatal(err)
	}
	return found
}

// remedyOf waits for a warning, and returns its remedyScript.
func (n nestedNode) remedyOf(code health.Code, field string, fill ...string) string {
	n.t.Helper()
	return remedyScript(n.t, n.awaitWarnings(code, field, 1)[0], fill...)
}

// TestRemediesUnderSystemd runs the remedies that need a host with its own mounts and journal.
func TestRemediesUnderSystemd(t *testing.T) {
	t.Parallel()
	const journald = "/lib/systemd/systemd-journald"
	testenv.Need(t, "root", "loop", "mkfs.ext4", journald)
	device := testenv.LoopDevice(t, 3<<30)
	disktest.Mkfs(t, "ext4", device)
	h := bootHost(t, "", func(h *systemdhost.Host) error {
		return errors.Join(
			h.Write("/etc/units/systemd-journald.service", "[Service]\nType=notify\nExecStart="+journald+"\n"),
			// The kernel's log and its auditing belong to the outer host.
			h.Write("/etc/systemd/journald.conf", "[Journal]\nStorage=persistent\nReadKMsg=no\nAudit=\n"),
		)
	})
	n := nestedNode{t, h.sh}
	start := func() {
		h.must(fmt.Sprintf(`echo %s >/run/boot_id; mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
			mount -o nodev %s /var/lib; systemctl start systemd-journald holdfast; journalctl --flush`, uuid.NewUUID(), device))
	}
	shows := func(script string, texts ...string) {
		t.Helper()
		if err := await(func() error {
			out, err := h.sh(script)
			return errors.Join(err, containsAll(out, texts...))
		}); err != nil {
			t.Error(err)
		}
	}

	start()
	h.must("echo undervoltage | systemd-cat")
	shows("journalctl", "undervoltage")
	h.reboot()
	start()
	shows(n.remedyOf(health.UnplannedReboot, ""), "undervoltage")

	remount := n.remedyOf(health.HostUnfit, "disk")
	if !strings.HasSuffix(remount, " /var/lib") {
		t.Fatalf("%q is not about the test's own filesystem", remount)
	}
	h.must(remount)
	n.awaitWarnings(health.HostUnfit, "disk", 0)

	writeFile(t, h.Path("/var/lib/holdfast/manifests/app.yaml"), claimAndPod("photos", "1Mi", ""))
	free := occupy(t, h.Path("/var/lib"), 0.17)
	shows(n.remedyOf(health.NodeDiskFilling, ""), "photos-edge-1", "photos ")
	free()
	n.awaitWarnings(health.NodeDiskFilling, "", 0)
}

// TestRemedyOfDataInContainer moves a directory to a volume. A database needs its owner and mode to be retained.
func TestRemedyOfDataInContainer(t *testing.T) {
	t.Parallel()
	manifests, dir := t.TempDir(), t.TempDir()
	writeFile(t, manifests+"/disposable.yaml", disposableApp)
	engine := newPodman(t, newIsolatedHost(t))
	n := nestedNode{t, func(command string) (string, error) { return engine.Try("", "exec", "node", "sh", "-c", command) }}
	start := "docker run -d --name node --privileged --stop-timeout 120 -v holdfast:/var/lib/holdfast -v " + manifests + ":/manifests "
	engine.Shell(start + podman.Image)
	engine.Shell("docker exec node sh -ec 'mkdir -p /srv/pod; cd /srv/pod; echo precious >note; chown 999:998 . note; chmod 770 . note'")

	script := n.remedyOf(health.DataInContainer, "/srv/pod", "CONTAINER", "node", "DIR", dir)
	flag := regexp.MustCompile(`-v \S+`).FindString(string(n.awaitWarnings(health.DataInContainer, "/srv/pod", 1)[0].Hint))
	engine.Shell("docker stop node; " + script + "; docker rm node")
	engine.Shell(start + strings.Replace(flag, "DIR", dir, 1) + " " + podman.Image)

	n.awaitWarnings(health.DataInContainer, "/srv/claim", 1)
	n.awaitWarnings(health.DataInContainer, "/srv/pod", 0)
	got := engine.Shell("docker exec node sh -ec 'cd /srv/pod; cat note; stat -c %u:%g:%a . note'")
	if want := "precious\n999:998:770\n999:998:770"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestRemedyOfOverlappingRoute routes a part of the pod subnet elsewhere, as a VPN may.
func TestRemedyOfOverlappingRoute(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t)
	n.kubectlIn(hostPortPod, "apply", "-f", "-")
	w.host.run(t, "ip route add "+n.running("web").Status.PodIP+" via "+lanAddress)
	n.followRemedy(health.PodNetworkBlocked, "")
	n.up()
	n.eventually("the pod serves", w.lan.serves(hostAddress+":8000", "from web"))
	n.awaitEnd(health.PodNetworkBlocked, "")
}

func TestNewTimeZoneIsReported(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "unshare")
	n := newNode(t)
	zone := filepath.Join(t.TempDir(), "zone")
	setOffset := func(hours uint32) {
		// RFC 8536: a header whose counts announce one type of local time and four bytes of names, and then those.
		data := append([]byte("TZif"), make([]byte, 32)...)
		for _, n := range []uint32{1, 4, hours * 3600} {
			data = binary.BigEndian.AppendUint32(data, n)
		}
		testkit.Must(t, os.WriteFile(zone, append(data, "\x00\x00ABC\x00"...), 0o644))
	}
	setOffset(1)
	if out, err := n.upAfter("--mount", "unset TZ; mount --bind "+zone+" /etc/localtime", "--api-port", "0", "--kubelet-port", "0"); err != nil {
		t.Fatalf("holdfast up: %v\n%s", err, out)
	}
	if p, err := n.problemOf(health.SettingsPending, ""); err == nil {
		t.Errorf("before the change: %+v", p)
	}

	setOffset(9)
	n.wantOutput(n.awaitProblem(health.SettingsPending, "").Message, "time zone", "(+01:00) in place of ABC (+09:00)")
}
