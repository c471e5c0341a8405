//go:build full

package lifetime

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A host is a machine with systemd, a disk for the root directory, two data disks, a disk that is
// mounted inside a volume, and two whole disks. It has no network but loopback.
type host struct {
	*systemdhost.Host
	t       *testing.T
	mounted map[string]*disktest.Device // the disks with a filesystem, by the unit that mounts each
	disks   []*disktest.Device          // those of classDisk
	client  *http.Client
}

// binaries are the directories that hold holdfast and its runtime, and the test's own program.
type binaries struct {
	dirs map[version]string
	app  string
}

// The disks that are mounted besides the data disks.
const (
	systemDisk = "system"
	nestedDisk = "nested"
)

// nestedRecord is the only record on the nested disk.
const nestedRecord = "nested/0/0"

func diskSize(name string) int64 {
	if name == systemDisk {
		return 3 << 30
	}
	return 256 << 20
}

// newHost boots a host on which Holdfast's unit is installed, but not enabled.
func newHost(t *testing.T, bin binaries) *host {
	h := newBlankHost(t, bin)
	h.writeFiles(bin.app)
	h.must(h.Boot(t.Context()))
	h.mustShell("systemctl enable --now system pool srv nested registry git")
	h.mustShell(strings.Join(prepareDataDisks(), "\n"))
	h.mustShell("mountpoint " + nestedDir + "; echo " + nestedRecord + " >" + nestedDir + "/records")
	return h
}

// newBlankHost returns a host that is powered off, and whose disks are empty.
func newBlankHost(t *testing.T, bin binaries) *host {
	h := &host{Host: &systemdhost.Host{Dir: t.TempDir()}, t: t, mounted: map[string]*disktest.Device{}}
	h.client = &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DialContext: h.Dial, DisableKeepAlives: true}}
	for _, name := range []string{systemDisk, poolDisk, srvDisk, nestedDisk} {
		h.mounted[name] = disktest.Loop(t, diskSize(name))
		h.format(name)
	}
	// A claim gets the smallest disk that is free, so the first one changes hands most often.
	h.disks = []*disktest.Device{disktest.Loop(t, 64<<20), disktest.Loop(t, 80<<20)}

	for _, dir := range []string{rootDir, poolDir, srvDir, disksDir, hostDataDir, filesDir, nightlyDir, "/var/lib/bin"} {
		h.must(os.MkdirAll(h.Dir+dir, 0o755))
	}
	links := map[string]string{
		"/var/lib/bin/app":      bin.app,
		"/var/lib/bin/holdfast": "/var/lib/current/holdfast",
		"/var/lib/bin/kubectl":  "holdfast",
		disksDir + "/a":         h.disks[0].Path,
		disksDir + "/b":         h.disks[1].Path,
	}
	for v, dir := range bin.dirs {
		links["/var/lib/"+string(v)] = dir
	}
	for link, target := range links {
		h.must(os.Symlink(target, h.Dir+link))
	}
	h.writeUnits()

	t.Cleanup(func() {
		if err := h.CutPower(t.Context()); err != nil {
			t.Error(err)
		}
	})
	return h
}

// format replaces a disk that is not mounted by a new one with an empty filesystem.
func (h *host) format(name string) {
	d := h.mounted[name]
	d.Grow(diskSize(name)) // this repairs a broken device
	// The kernel unmounts the filesystems of a host a moment after its power is cut.
	testkit.Eventually(h.t, "the disk is free", func() error {
		return exec.CommandContext(h.t.Context(), "mkfs.ext4", "-qF", "-m", "0", d.Path).Run()
	})
}

// replace turns the host into another machine, which has only its system disk mounted. The operator
// brings along the configuration file, the backups and the disk that they omit.
func (h *host) replace(machine string) {
	h.must(h.CutPower(h.t.Context()))
	h.format(systemDisk)
	if machine == blankMachine {
		h.format(poolDisk)
		h.format(srvDisk)
	}
	// The directory "enabled" holds the links of "systemctl enable".
	for _, dir := range []string{"/enabled", "/var/lib/kubelet", "/var/log/pods", "/var/log/containers", hostDataDir, poolDir, srvDir} {
		h.must(os.RemoveAll(h.Dir + dir))
	}
	for _, dir := range []string{hostDataDir, poolDir, srvDir} {
		h.must(os.Mkdir(h.Dir+dir, 0o755))
	}
	h.must(h.Boot(h.t.Context()))
	h.mustShell("systemctl enable --now system registry git")
}

func (h *host) mustShell(command string) string {
	h.t.Helper()
	out, err := h.shell(command)
	h.must(err)
	return out
}

func (h *host) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// writeFiles writes what [populate] copies, and the images of the registry.
func (h *host) writeFiles(app string) {
	program, err := os.ReadFile(app)
	h.must(err)
	for name, entrypoint := range map[string][]string{"app.tar": {"/app"}, "broken.tar": {"/app", "typo"}} {
		var archive bytes.Buffer
		_, err = ociimage.Build(&archive, ociimage.Image{
			Refs:       []string{archiveImage},
			Files:      map[string]ociimage.File{"/app": {Mode: 0o755, Content: program}},
			Entrypoint: entrypoint,
		})
		h.must(err)
		h.must(h.Write(filesDir+"/"+name, archive.String()))
	}
	certificate, key, err := cert.GenerateSelfSignedCertKey("webhook.default.svc", nil, nil)
	h.must(err)
	h.must(h.Write(filesDir+"/platform.yaml", platformManifest(certificate, key)))
	h.must(h.Write(filesDir+"/webhook", webhookManifest(certificate)))
}

func (h *host) writeUnits() {
	shipped, err := os.ReadFile("../../deploy/systemd/holdfast.service")
	h.must(err)
	// Raising limits needs a capability that the host may lack.
	unit := regexp.MustCompile(`(?m)^(Limit|OOMScoreAdjust).*\n`).ReplaceAllString(string(shipped), "")
	h.must(h.Write("/etc/units/holdfast.service", strings.ReplaceAll(unit, "/usr/bin/holdfast", "/var/lib/bin/holdfast")))
	// Boot would otherwise wait for a released node that never gets ready.
	h.must(h.Write("/etc/units/holdfast.service.d/boot.conf", "[Unit]\nDefaultDependencies=no\n"))
	h.must(h.Write("/etc/default/holdfast", "HOLDFAST_ARGS=--config "+configFile+"\n"))

	const format = "[Unit]\nBefore=holdfast.service\n[Service]\n%s\n[Install]\nWantedBy=multi-user.target\n"
	const oneshot = "Type=oneshot\nRemainAfterExit=yes\nExecStart="
	mount := func(disk, dir string) string { return "/bin/mount " + h.mounted[disk].Path + " " + dir }
	// The nested disk is mounted only if its mount point is there.
	mountNested := fmt.Sprintf("/bin/sh -c '[ ! -d %[1]s ] || mountpoint -q %[1]s || %s'", nestedDir, mount(nestedDisk, nestedDir))
	h.must(h.Write("/etc/units/nested.service.d/order.conf", "[Unit]\nAfter=srv.service\n"))
	for name, service := range map[string]string{
		systemDisk: oneshot + mount(systemDisk, rootDir),
		poolDisk:   oneshot + mount(poolDisk, poolDir),
		srvDisk:    oneshot + mount(srvDisk, srvDir),
		nestedDisk: oneshot + mountNested,
		"git":      "ExecStart=/var/lib/bin/app git " + gitDir,
		"registry": "ExecStart=/var/lib/bin/app registry " + filesDir,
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
	_, err := h.shell(fmt.Sprintf("grep -rqsxF --include='*records' %s %s", record, volumeDirs))
	return err == nil
}

// volumeDirs are the directories below which volumes are.
const volumeDirs = rootDir + "/volumes " + rootDir + "/adopted " + poolDir + " " + srvDir + " " + hostDataDir

// freeBytes returns the free space of the system disk.
func (h *host) freeBytes() int64 {
	var stat syscall.Statfs_t
	h.must(syscall.Statfs(h.Path(rootDir), &stat))
	return int64(stat.Bavail) * stat.Bsize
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
