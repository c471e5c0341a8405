//go:build guest && soak

package guest_test

import (
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/guest"
	"github.com/holdfast-dev/holdfast/test/harness/release"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

var smallMemory = flag.Int("memory", 512, "memory of TestSmallMachine's guest, in MiB")

// certManagerValues fit cert-manager's chart to the tests' build, which lacks metrics, the health endpoint
// and the startup check.
const certManagerValues = `crds: {enabled: true}
startupapicheck: {enabled: false}
prometheus: {enabled: false}
securityContext: {runAsUser: 1000}
livenessProbe: {enabled: false}
cainjector:
  securityContext: {runAsUser: 1000}
webhook:
  securityContext: {runAsUser: 1000}
`

// sampleMemory records the available memory every second until the next boot.
const sampleMemory = "systemd-run --property StandardOutput=append:/var/log/memory free --seconds 1"

// memoryReport prints where the memory goes, in KiB, and how often files had to be read again.
const memoryReport = `grep -E '^(MemTotal|MemAvailable|AnonPages|Cached|Shmem|SUnreclaim|KernelStack|PageTables):' /proc/meminfo
grep workingset_refault_file /proc/vmstat
echo "lowest MemAvailable since the last report: $(awk '/^Mem:/ { print $7 }' /var/log/memory | sort -n | head -1)"; : >/var/log/memory
journalctl --boot --unit holdfast --output cat | grep -E 'pressure|evicting|child program' || true
grep -hsE '^(Name|RssAnon|RssFile):' /proc/[0-9]*/status | awk '
	$1 == "Name:" { name = $2 } $1 == "RssAnon:" { anon[name] += $2; count[name]++ } $1 == "RssFile:" { file[name] += $2 }
	END { for (name in anon) printf "%7d anonymous %7d mapped  %d x %s\n", anon[name], file[name], count[name], name }' | sort -rn | head -12`

// TestSmallMachine runs examples/https and examples/storage.yaml on a machine with little memory
// and no swap, through a "helm upgrade" of cert-manager, a scheduled backup and a reboot.
func TestSmallMachine(t *testing.T) {
	files := stackFiles(t)
	files["/srv/holdfast.deb"] = release.Package(t, "1.0.0", "deb")
	m := newDebian(t, guest.DebianConfig{
		Files: files, CPUs: 1, VirtualClock: true, MemoryMiB: *smallMemory,
		KernelArgs: []string{"systemd.mask=firewalld.service"}, // Debian does not install it by default
	})
	n := &node{t: t, m: m}
	bootDebian(t, m)
	sh(t, m, sampleMemory)
	n.dumpOnFailure(memoryReport + "; dmesg | grep -i 'killed process'")
	const helm = " cert-manager /srv/chart/*.tgz --namespace cert-manager --values /srv/values.yaml"

	t.Log("install Holdfast, Traefik and the applications")
	sh(t, m, `dpkg --install /srv/holdfast.deb
		cd /usr/share/holdfast/examples
		holdfast image load /srv/images/*
		cp ingress/traefik.yaml https/site.yaml storage.yaml /var/lib/holdfast/manifests`)
	n.await("curl -sSk -m 60 "+site, "hello from site-")
	n.await("holdfast kubectl exec notes-guest -- /demo write /data/note retained", "")
	n.expectEnoughMemory()

	t.Log("install cert-manager")
	sh(t, m, "holdfast helm install --create-namespace"+helm)
	n.awaitCertManager()
	sh(t, m, "cp /usr/share/holdfast/examples/https/issuer.yaml /var/lib/holdfast/manifests")
	n.await(`holdfast kubectl -n cert-manager get secret private-ca -o 'jsonpath={.data.ca\.crt}' | base64 -d | tee /srv/ca.crt`, "CERTIFICATE")
	n.expectStack()

	t.Log("upgrade cert-manager, which replaces its three pods")
	sh(t, m, "holdfast helm upgrade --set global.logLevel=1"+helm)
	n.awaitCertManager()
	n.expectStack()

	t.Log("back the stack up, with its images")
	sh(t, m, `echo secret >/srv/password
		echo '{apiVersion: holdfast.dev/v1alpha1, kind: NodeConfiguration, backups: {repository: /srv/repository, passwordFile: /srv/password}}' >/srv/node.yaml
		echo 'HOLDFAST_ARGS="--config /srv/node.yaml"' >>/etc/default/holdfast
		systemctl restart holdfast`)
	n.expectStack()
	sh(t, m, "holdfast backup --now")
	n.expectStack()

	t.Log("reboot")
	if err := m.ShutDown(); err != nil {
		t.Fatal(err)
	}
	bootDebian(t, m)
	sh(t, m, sampleMemory)
	n.expectStack()

	t.Log("issue the site's certificate again")
	sh(t, m, "holdfast kubectl delete secret site-tls")
	n.await("holdfast kubectl get secret site-tls", "kubernetes.io/tls")
	n.expectStack()
}

// site holds curl's arguments for the Ingress of examples/https/site.yaml.
const site = "--resolve site.example.com:443:127.0.0.1 https://site.example.com"

// awaitCertManager waits until the current pods of cert-manager's Deployments are ready.
func (n *node) awaitCertManager() {
	n.t.Helper()
	n.await("holdfast kubectl -n cert-manager rollout status deployment", "successfully rolled out")
}

// expectStack waits until the site is served with cert-manager's certificate, the claim has its
// data, and the node reports no problems.
func (n *node) expectStack() {
	n.t.Helper()
	n.await("curl -sS -m 60 --cacert /srv/ca.crt "+site, "hello from site-")
	n.await("holdfast kubectl exec notes-guest -- /demo cat /data/note", "retained")
	n.expectHealthy()
	n.expectEnoughMemory()
}

// expectEnoughMemory checks that no process was killed for memory since the boot, and no pod evicted.
func (n *node) expectEnoughMemory() {
	n.t.Helper()
	n.t.Log("\n" + sh(n.t, n.m, memoryReport))
	if got := sh(n.t, n.m, "grep '^oom_kill ' /proc/vmstat; tail -n +2 /proc/swaps"); got != "oom_kill 0\n" {
		n.t.Errorf("OOM kills and swap devices: %q, want none", got)
	}
	if got := sh(n.t, n.m, "holdfast kubectl get events -A --field-selector reason=Evicted --no-headers"); got != "" {
		n.t.Errorf("pods were evicted:\n%s", got)
	}
}

// stackFiles returns the images of Traefik and cert-manager, with the names in the examples, and
// cert-manager's chart and values.
func stackFiles(t *testing.T) map[string]string {
	t.Helper()
	root := release.Checkout(t)
	traefik, certManager := filepath.Join(root, "bin/tools/traefik"), filepath.Join(root, "bin/tools/cert-manager")
	testenv.Need(t, traefik, certManager)
	field := func(example, name string) string {
		return regexp.MustCompile(name + `: (\S+)`).FindStringSubmatch(string(readFile(t, filepath.Join(root, "examples", example))))[1]
	}
	version := field("https/cert-manager.yaml", "version")

	dir := t.TempDir()
	writeImage(t, filepath.Join(dir, "images/traefik.tar"), field("ingress/traefik.yaml", "image"), traefik)
	for _, component := range []string{"controller", "webhook", "cainjector"} {
		writeImage(t, filepath.Join(dir, "images", component+".tar"), "quay.io/jetstack/cert-manager-"+component+":"+version, certManager, component)
	}
	helm := exec.CommandContext(t.Context(), filepath.Join(testenv.RuntimeDir(t), "helm"), "package", certManager+".chart",
		"--version", version, "--app-version", version, "--destination", filepath.Join(dir, "chart"))
	if out, err := helm.CombinedOutput(); err != nil {
		t.Fatalf("helm package: %v\n%s", err, out)
	}
	if err := os.WriteFile(filepath.Join(dir, "values.yaml"), []byte(certManagerValues), 0o644); err != nil {
		t.Fatal(err)
	}
	return map[string]string{"/srv": dir}
}

// writeImage writes the archive of an image that runs a binary without shared libraries, with args.
func writeImage(t *testing.T, path, ref, binary string, args ...string) {
	t.Helper()
	const loader = "/lib64/ld-linux-x86-64.so.2" // Traefik is position-independent
	name := "/" + filepath.Base(binary)
	image := ociimage.Image{
		Refs: []string{ref}, Entrypoint: append([]string{name}, args...),
		Files: map[string]ociimage.File{name: {Mode: 0o755, Content: readFile(t, binary)}, loader: {Mode: 0o755, Content: readFile(t, loader)}},
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	file, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	_, err = ociimage.Build(file, image)
	if err := errors.Join(err, file.Close()); err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}
