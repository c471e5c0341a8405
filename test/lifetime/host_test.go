//go:build full

package lifetime

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
)

// A host is a machine with systemd, a disk for the root directory, one for a pool, and two spare
// ones. It has no network but loopback.
type host struct {
	*systemdhost.Host
	t      *testing.T
	disks  []*disktest.Device // those of classDisk
	client *http.Client
}

// binaries are the directories that hold holdfast and its runtime, and the test's own program.
type binaries struct {
	current, released string
	app               string
}

// newHost boots a host on which Holdfast's unit is installed, but not enabled.
func newHost(t *testing.T, bin binaries) *host {
	h := &host{Host: &systemdhost.Host{Dir: t.TempDir()}, t: t}
	h.client = &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DialContext: h.Dial, DisableKeepAlives: true}}
	system, pool := disktest.Loop(t, 3<<30), disktest.Loop(t, 256<<20)
	for _, d := range []*disktest.Device{system, pool} {
		disktest.Run(t, "mkfs.ext4", "-q", "-m", "0", d.Path)
	}
	// A claim gets the smallest disk that is free, so the first one changes hands most often.
	h.disks = []*disktest.Device{disktest.Loop(t, 64<<20), disktest.Loop(t, 80<<20)}

	for _, dir := range []string{rootDir, poolDir, disksDir, hostDataDir, filesDir, "/var/lib/bin", "/var/lib/backups"} {
		h.must(os.MkdirAll(h.Dir+dir, 0o755))
	}
	for link, target := range map[string]string{
		"/var/lib/current":     bin.current,
		"/var/lib/released":    bin.released,
		"/var/lib/bin/app":     bin.app,
		"/var/lib/bin/kubectl": "holdfast",
		disksDir + "/a":        h.disks[0].Path,
		disksDir + "/b":        h.disks[1].Path,
	} {
		h.must(os.Symlink(target, h.Dir+link))
	}
	h.writeFiles(bin.app)
	h.writeUnits(system.Path, pool.Path)

	t.Cleanup(func() {
		if err := h.CutPower(t.Context()); err != nil {
			t.Error(err)
		}
	})
	h.must(h.Boot(t.Context()))
	_, err := h.shell("systemctl enable --now system pool registry && mkdir " + poolDir + "/volumes")
	h.must(err)
	return h
}

func (h *host) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// writeFiles writes what [populate] copies.
func (h *host) writeFiles(app string) {
	program, err := os.ReadFile(app)
	h.must(err)
	var archive bytes.Buffer
	_, err = ociimage.Build(&archive, ociimage.Image{
		Refs:       []string{archiveImage},
		Files:      map[string]ociimage.File{"/app": {Mode: 0o755, Content: program}},
		Entrypoint: []string{"/app"},
	})
	h.must(err)
	h.must(h.Write(filesDir+"/app.tar", archive.String()))
	certificate, key, err := cert.GenerateSelfSignedCertKey("webhook.default.svc", nil, nil)
	h.must(err)
	h.must(h.Write(filesDir+"/platform.yaml", platformManifest(certificate, key)))
	h.must(h.Write(filesDir+"/webhook", webhookManifest(certificate)))
}

func (h *host) writeUnits(systemDisk, poolDisk string) {
	shipped, err := os.ReadFile("../../deploy/systemd/holdfast.service")
	h.must(err)
	// Raising limits needs a capability that the host may lack.
	unit := regexp.MustCompile(`(?m)^(Limit|OOMScoreAdjust).*\n`).ReplaceAllString(string(shipped), "")
	h.must(h.Write("/etc/units/holdfast.service", strings.ReplaceAll(unit, "/usr/bin/holdfast", "/var/lib/bin/holdfast")))
	// Boot would otherwise wait for a released node that never gets ready.
	h.must(h.Write("/etc/units/holdfast.service.d/boot.conf", "[Unit]\nDefaultDependencies=no\n"))
	h.must(h.Write("/etc/default/holdfast", "HOLDFAST_ARGS=--config "+configFile+"\n"))

	const format = "[Unit]\nBefore=holdfast.service\n[Service]\n%s\n[Install]\nWantedBy=multi-user.target\n"
	const mount = "Type=oneshot\nRemainAfterExit=yes\nExecStart=/bin/mount "
	for name, service := range map[string]string{
		"system":   mount + systemDisk + " " + rootDir,
		"pool":     mount + poolDisk + " " + poolDir,
		"registry": "ExecStart=/var/lib/bin/app registry " + filesDir + "/app.tar",
	} {
		h.must(h.Write("/etc/units/"+name+".service", fmt.Sprintf(format, service)))
	}
}

// shell runs a command as the operator, and returns its standard output.
func (h *host) shell(command string) (string, error) {
	// timeout runs in the host, so that it ends the command's children too.
	limit := strconv.Itoa(int(recoveryTimeout.Seconds()))
	cmd := h.Command(h.t.Context(), "env", "-i", "PATH=/var/lib/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/run", "timeout", limit, "sh", "-ec", command)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, tail(stderr.String(), 10))
	}
	return string(out), err
}

func tail(text string, lines int) string {
	all := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

func (h *host) reboot() {
	h.must(h.CutPower(h.t.Context()))
	h.must(h.Boot(h.t.Context()))
}

// request sends a request to a port of the host, and returns the body of a successful response.
func (h *host) request(method string, port int, query string) ([]byte, error) {
	request, err := http.NewRequestWithContext(h.t.Context(), method, fmt.Sprintf("http://127.0.0.1:%d/?%s", port, query), nil)
	h.must(err)
	response, err := h.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", response.Status, body)
	}
	return body, err
}

// stores reports whether a record is in a volume or on a disk.
func (h *host) stores(record string) bool {
	for _, d := range h.disks {
		content, err := os.ReadFile(d.Backing)
		h.must(err)
		if bytes.Contains(content, []byte(record+"\n")) {
			return true
		}
	}
	_, err := h.shell(fmt.Sprintf("grep -rqsxF --include=records %s %s/volumes %s %s", record, rootDir, poolDir, hostDataDir))
	return err == nil
}

// leftovers lists the processes, mounts, cgroups, links and rules that a node would own.
func (h *host) leftovers() (string, error) {
	return h.shell(`{
		ps -eo args | grep -E '^[^ ]*(holdfast|containerd|/pause|^/app)'
		grep -E ' (` + rootDir + `/|/run/holdfast|/run/netns/|/var/lib/kubelet|/var/log/)' /proc/self/mounts | grep -v console.log
		find /sys/fs/cgroup -type d -name 'holdfast-*'
		find /var/lib/kubelet /var/log/pods /var/log/containers -maxdepth 0 2>/dev/null
		ip -o link | grep -v ' lo:'
		nft list ruleset 2>/dev/null | grep -iE 'holdfast|hf-|CNI-(DN|SN)'
	} || true`)
}
